//! Who clients are, and what they may do: [`scram`] checks passwords without knowing them, [`token`]
//! the tokens of an identity provider, and [`principal`] names those who show a certificate. [`acl`]
//! decides by Kafka's access control lists, and [`quota`] says how fast clients may be.
//!
//! Credentials, ACLs and quotas are records of the metadata, made by
//! [`controller::access`](crate::controller::access).

pub mod acl;
pub mod letter_topics;
pub mod principal;
pub mod quota;
pub mod token;

pub use millrace_scram as scram;
