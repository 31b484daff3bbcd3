//! Error causes that a gRPC status code alone cannot express.

use tonic::Status;
use tonic::metadata::MetadataValue;

/// The metadata key that distinguishes a missing leader from a connection failure. Both have the
/// code `UNAVAILABLE`.
const LEADER_UNAVAILABLE: &str = "runi-leader-unavailable";

/// The error of a reachable server that cannot route a call to a leader. A retry may succeed after
/// an election, or on another server.
#[must_use]
pub fn leader_unavailable(message: impl Into<String>) -> Status {
    let mut status = Status::unavailable(message);
    status
        .metadata_mut()
        .insert(LEADER_UNAVAILABLE, MetadataValue::from_static("true"));
    status
}

/// Whether a server responded with [`leader_unavailable`].
#[must_use]
pub fn is_leader_unavailable(status: &Status) -> bool {
    status.metadata().contains_key(LEADER_UNAVAILABLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_sent_in_headers_and_does_not_depend_on_the_message() {
        let response = leader_unavailable("try again").into_http::<()>();
        let received = Status::from_header_map(response.headers()).unwrap();
        assert!(is_leader_unavailable(&received));

        let refused = Status::unavailable("cannot connect to leader.example.com");
        assert!(!is_leader_unavailable(&refused));
    }
}
