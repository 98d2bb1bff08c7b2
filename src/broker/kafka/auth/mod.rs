//! Authentication and authorization. [`security`] is how a listener authenticates clients, with
//! [`password`] for the cluster's users, [`token_keys`] and [`provider_keys`] for OAuth tokens,
//! `kerberos` for tickets, `delegation` for delegation tokens, and [`certificate`] for those of TLS.
//! [`authorizer`] evaluates the ACLs, and [`audit`] logs the decisions.
//!
//! Invariant: passwords are never stored, logged or sent to other nodes.

pub mod audit;
pub mod authorizer;
pub mod basic;
pub mod certificate;
pub(super) mod delegation;
pub(crate) mod kerberos;
pub mod password;
pub mod provider_keys;
pub mod security;
pub mod token_keys;
