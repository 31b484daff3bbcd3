//! What an agent passes to the command that runs in a slice.

use runi_engine::run::StepSlice;
use runi_io::secret::GivenSecret;
use std::collections::BTreeMap;
use std::fmt;
use zeroize::Zeroizing;

/// The inputs of a slice. They arrive in memory, never through files or process arguments.
pub(crate) struct SliceRequest {
    /// The command to run, without the program name.
    pub arguments: Vec<String>,
    /// Secret values by reference. They take precedence over `Runi.toml`.
    pub secrets: BTreeMap<String, GivenSecret>,
    /// The encoded request of an erasure or a replay.
    pub job: Option<Zeroizing<Vec<u8>>>,
    /// The steps that run in slices of their own, by name.
    pub steps: BTreeMap<String, StepSlice>,
}

/// Omits the contents, since a job request can contain personal data.
impl fmt::Debug for SliceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SliceRequest").finish_non_exhaustive()
    }
}
