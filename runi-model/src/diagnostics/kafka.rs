//! Kafka errors while a pipeline runs.

codes! {
    BROKERS_UNREACHABLE = "E1901", "brokers-unreachable", Error;
    /// Authentication failed, or the user lacks a permission.
    ACCESS_DENIED = "E1902", "brokers-deny-access", Error;
    OFFSETS_GONE = "E1903", "offsets-gone", Error;
    REGISTRY_FAILED = "E1904", "schema-registry-failed", Error;
}
