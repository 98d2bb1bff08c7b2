//! `millrace cert`: certificates for the connections of clients.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use millrace_cluster::access::principal::distinguished_name;
use millrace_net::certificates::Contents;
use x509_parser::parse_x509_certificate;

use crate::peers::{
    ca::{Ca, NODE_DAYS, Usage},
    credentials::{CredentialsError, read_part, write_issued},
};

/// `millrace cert …`
#[derive(Subcommand)]
pub enum Cert {
    /// Creates a CA for brokers and clients: ca.pem, which both need, and ca.key, which is secret.
    InitCa {
        /// Folder for the two files.
        #[arg(long, value_name = "DIR", default_value = DIR)]
        dir: PathBuf,
    },
    /// Issues the certificate that a broker shows clients, broker.pem for ssl.keystore.location.
    Broker {
        /// Names and addresses by which clients reach the broker.
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
        /// Where it goes.
        #[command(flatten)]
        issue: Issue,
    },
    /// Issues the certificate of a client, NAME.pem, with which it is the user CN=NAME.
    Client {
        /// Name of the user.
        name: String,
        /// Where it goes.
        #[command(flatten)]
        issue: Issue,
    },
    /// Shows whose a certificate is, and until when it is valid.
    Show {
        /// Files with certificates (PEM or DER).
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

/// Folder of the CA.
const DIR: &str = "millrace-clients";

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

/// Whose the certificate at the end of a file's chain is, and until when it is valid.
fn describe(path: &Path) -> Result<String, CredentialsError> {
    let der = read_part(path, Contents::leaf)?;
    let (_, certificate) = parse_x509_certificate(&der).map_err(|e| CredentialsError::Content {
        path: path.to_owned(),
        reason: e.to_string(),
    })?;
    let (name, until) = (certificate.subject(), certificate.validity().not_after);
    let mut text = format!("{}: {name}, valid until {until}\n", path.display());
    if let Some(user) = distinguished_name(&der) {
        text += &format!("  as a client: User:{user}, before ssl.principal.mapping.rules\n");
    }
    Ok(text)
}

impl Cert {
    /// Runs the command and returns what it prints.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn run(self) -> Result<String, CredentialsError> {
        match self {
            Self::InitCa { dir } => {
                Ca::new()?.store(&dir)?;
                Ok(format!(
                    "{0}/ca.pem is for all clients (ssl.ca.location) and brokers (ssl.truststore.location). Keep \
                     {0}/ca.key secret: it can issue certificates\n",
                    dir.display()
                ))
            }
            Self::Broker { hosts, issue } => {
                let name = hosts[0].clone();
                let path = issue.write("broker.pem", &name, hosts, Usage::Server)?;
                Ok(format!("{}: for ssl.keystore.location of the broker\n", path.display()))
            }
            Self::Client { name, issue } => {
                let path = issue.write(&format!("{name}.pem"), &name, Vec::new(), Usage::Client)?;
                Ok(format!("{}: for the client that is User:CN={name}\n", path.display()))
            }
            Self::Show { files } => files.iter().map(|path| describe(path)).collect(),
        }
    }
}
