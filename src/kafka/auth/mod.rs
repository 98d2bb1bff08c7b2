//! Who clients are and what they may do. [`security`] is how a listener authenticates them, with
//! [`token_keys`] and [`provider_keys`] for tokens. [`authorizer`] decides by the ACLs, and [`audit`]
//! logs the decisions.
//!
//! Invariant: passwords are never stored, logged or sent to other nodes.

pub mod audit;
pub mod authorizer;
pub mod provider_keys;
pub mod security;
pub mod token_keys;
