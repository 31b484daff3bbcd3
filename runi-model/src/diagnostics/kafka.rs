//! Kafka errors while a pipeline runs.

codes! {
    BROKERS_UNREACHABLE = "E1901", "brokers-unreachable", Error;
    /// The password is wrong, or the user lacks a right.
    ACCESS_DENIED = "E1902", "brokers-deny-access", Error;
    OFFSETS_GONE = "E1903", "offsets-gone", Error;
    REGISTRY_FAILED = "E1904", "schema-registry-failed", Error;
    /// The program was built without the feature `kafka-tls`.
    NO_TLS = "E1905", "kafka-without-tls", Error;
}
