//! `millrace cert`: certificates for the connections of clients.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use millrace_broker::peers::{
    ca::{Ca, NODE_DAYS, Usage},
    credentials::{CredentialsError, read_part, write_issued},
};
use millrace_cluster::access::principal::distinguished_name;
use millrace_net::certificates::Contents;
use serde::Serialize;
use serde_json::{Value, json};
use x509_parser::parse_x509_certificate;

use crate::output::{Output, report, show};

/// `millrace cert …`
#[derive(Subcommand)]
pub enum Cert {
    /// Creates a CA for brokers and clients: ca.pem, which both need, and ca.key, which is secret.
    InitCa {
        /// Folder for the two files.
        #[arg(long, value_name = "DIR", default_value = DIR)]
        dir: PathBuf,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Issues the certificate that a broker shows clients, broker.pem for ssl.keystore.location.
    Broker {
        /// Names and addresses by which clients reach the broker.
        #[arg(required = true, value_name = "HOST", value_parser = host)]
        hosts: Vec<String>,
        /// Where it goes.
        #[command(flatten)]
        issue: Issue,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Issues the certificate of a client, NAME.pem, with which it is the user CN=NAME.
    Client {
        /// Name of the user.
        name: String,
        /// Where it goes.
        #[command(flatten)]
        issue: Issue,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Shows whose a certificate is, and until when it is valid.
    Show {
        /// Files with certificates (PEM or DER).
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Form of the output.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
}

/// Folder of the CA.
const DIR: &str = "millrace-clients";

/// Rejects a host name that no client could match in a certificate, such as a list or an address
/// with a port.
fn host(text: &str) -> Result<String, &'static str> {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-*".contains(c));
    match is_name || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => Err("write a DNS name or an IP address without a port, and separate several with spaces"),
    }
}

/// A certificate to be issued.
#[derive(clap::Args)]
pub struct Issue {
    /// Folder of the CA. The file is written to it.
    #[arg(long, value_name = "DIR", default_value = DIR)]
    dir: PathBuf,
    /// Days for which the certificate is valid.
    #[arg(
        long, value_name = "N", default_value_t = NODE_DAYS,
        value_parser = clap::value_parser!(u32).range(1..=3650)
    )]
    days: u32,
    /// Replace the file if it exists. A running broker loads the new certificate within a second.
    #[arg(long)]
    renew: bool,
}

impl Issue {
    fn write(&self, file: &str, name: &str, hosts: Vec<String>, usage: Usage) -> Result<PathBuf, CredentialsError> {
        let (certificate, key) = Ca::load(&self.dir)?.issue_to(name, hosts, usage, self.days)?;
        let path = self.dir.join(file);
        write_issued(&path, &(key + &certificate), self.renew)?;
        Ok(path)
    }
}

/// The subject and expiry of the certificate at the end of a file's chain.
#[derive(Serialize)]
struct Described {
    file: String,
    subject: String,
    /// The end of its validity, ms since 1970.
    not_after: i64,
    #[serde(skip)]
    until: String,
    /// The certificate's user name, before `ssl.principal.mapping.rules`.
    principal: Option<String>,
}

impl Described {
    fn to_text(&self) -> String {
        let mut text = format!("{}: {}, valid until {}\n", self.file, self.subject, self.until);
        if let Some(principal) = &self.principal {
            text += &format!("  as a client: {principal}, before ssl.principal.mapping.rules\n");
        }
        text
    }
}

/// The JSON of a command that has written a certificate and its key.
pub(super) fn written(certificate: &Path, key: &Path) -> Value {
    json!({ "certificate": certificate.to_string_lossy(), "key": key.to_string_lossy() })
}

fn describe(path: &Path) -> Result<Described, CredentialsError> {
    let der = read_part(path, Contents::leaf)?;
    let (_, certificate) = parse_x509_certificate(&der).map_err(|e| CredentialsError::Content {
        path: path.to_owned(),
        reason: e.to_string(),
    })?;
    let until = certificate.validity().not_after;
    Ok(Described {
        file: path.display().to_string(),
        subject: certificate.subject().to_string(),
        not_after: until.timestamp().saturating_mul(1000),
        until: until.to_string(),
        principal: distinguished_name(&der).map(|user| format!("User:{user}")),
    })
}

impl Cert {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn run(self) -> Result<String, CredentialsError> {
        match self {
            Self::InitCa { dir, output } => {
                Ca::new()?.store(&dir)?;
                let text = format!(
                    "{0}/ca.pem is for all clients (ssl.ca.location) and brokers (ssl.truststore.location). Keep \
                     {0}/ca.key secret: it can issue certificates\n",
                    dir.display()
                );
                Ok(report(output, &written(&dir.join("ca.pem"), &dir.join("ca.key")), text))
            }
            Self::Broker { hosts, issue, output } => {
                let name = hosts[0].clone();
                let path = issue.write("broker.pem", &name, hosts, Usage::Server)?;
                let text = format!("{}: for ssl.keystore.location of the broker\n", path.display());
                Ok(report(output, &written(&path, &path), text))
            }
            Self::Client { name, issue, output } => {
                let path = issue.write(&format!("{name}.pem"), &name, Vec::new(), Usage::Client)?;
                let text = format!("{}: for the client that is User:CN={name}\n", path.display());
                Ok(report(output, &written(&path, &path), text))
            }
            Self::Show { files, output } => {
                let all: Vec<Described> = files.iter().map(|path| describe(path)).collect::<Result<_, _>>()?;
                Ok(show(output, &all, |all| all.iter().map(Described::to_text).collect()))
            }
        }
    }
}
