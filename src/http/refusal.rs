//! Why a request reaches no route.

use hyper::StatusCode;
use thiserror::Error;

/// A refusal of the gate.
#[derive(Debug, Error)]
pub enum GateRefusal {
    /// The port has TLS, and the connection does not.
    #[error("this port needs TLS: use https://")]
    NoTls,
    /// The URL has a name that may be a stranger's.
    #[error("this broker is not known by the name in the URL: use its IP address, or add the name to http.host.names")]
    ForeignHost,
    /// A browser has sent a change.
    #[error("web pages may only send GET; leave the header Origin out")]
    FromWebPage,
    /// The request has no login.
    #[error("this port needs {offered}")]
    NoLogin {
        /// The kinds of logins that the port takes.
        offered: &'static str,
    },
    /// Its login is wrong, or no longer counts.
    #[error("HTTP authentication failed: {reason}")]
    WrongLogin {
        /// What is wrong.
        reason: String,
    },
    /// The users and ACLs are not known yet.
    #[error("the broker is starting")]
    Starting,
    /// The first shard has not responded.
    #[error("the broker cannot check passwords now; try again")]
    Busy,
}

impl GateRefusal {
    /// The status of its response.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            Self::NoTls => StatusCode::BAD_REQUEST,
            Self::ForeignHost | Self::FromWebPage => StatusCode::FORBIDDEN,
            Self::NoLogin { .. } | Self::WrongLogin { .. } => StatusCode::UNAUTHORIZED,
            Self::Starting | Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}
