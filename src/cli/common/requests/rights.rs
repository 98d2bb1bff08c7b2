//! Names the right that a request lacks, for the responses that have only an error code.

pub use millrace_broker::commands::Operation;
use millrace_broker::commands::denial;
use millrace_client::requests::ClientError;

/// As [`ClientError::check_about`], for a request that needs the right `wanted` on what it names.
///
/// # Errors
/// As [`ClientError::check_about`].
pub fn check_right(about: &str, code: i16, wanted: Operation) -> Result<(), ClientError> {
    ClientError::check_about(about, code, denial(code, wanted).as_ref())
}
