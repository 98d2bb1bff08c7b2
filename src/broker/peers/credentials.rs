//! TLS credentials of this node: from files, or on one machine from a development CA of the user.

use std::{
    ffi::OsString,
    fs,
    io::Write,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millrace_cluster::metadata::NodeId;
use millrace_net::{
    certificates::{Contents, KeyStore, Problem},
    quic::{Credentials, Endpoint},
    reloaded::Reloaded,
    text,
};
use millrace_settings::BrokerSettings;
use thiserror::Error;
use x509_parser::{parse_x509_certificate, time::ASN1Time};

use super::{
    Members,
    ca::{CA_DAYS, Ca},
};

/// Why there are no credentials.
#[derive(Debug, Error)]
pub enum CredentialsError {
    /// A file cannot be read or written.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// A file does not hold what it should.
    #[error("{path}: {reason}", path = path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The folder has a CA already.
    #[error("{path} is there already: use this CA, or choose another folder with --dir", path = path.display())]
    CaExists {
        /// Its key.
        path: PathBuf,
    },
    /// The certificate was issued before.
    #[error(
        "{path} is there already: --renew replaces it. To keep it as well, move it to another folder first",
        path = path.display()
    )]
    Exists {
        /// The certificate, or its key.
        path: PathBuf,
    },
    /// The folder has no CA.
    #[error(
        "{path} does not exist: make a CA with `init-ca` first, or name its folder with --dir",
        path = path.display()
    )]
    NoCa {
        /// Its certificate or key.
        path: PathBuf,
    },
    /// Nodes on several machines without certificates.
    #[error(
        "nodes on several machines need certificates: make a CA with `millrace cluster init-ca`, a certificate for \
         each node with `millrace cluster issue`, and name them with cluster.tls.ca, cluster.tls.cert and \
         cluster.tls.key"
    )]
    Missing,
    /// The user has no folder for a development CA.
    #[error(
        "no certificates were given, and there is no place for a development CA of this user's: set HOME or \
         XDG_STATE_HOME, or name certificates with cluster.tls.ca, cluster.tls.cert and cluster.tls.key"
    )]
    NoStateFolder,
    /// Other users can read or write the development CA.
    #[error(
        "{path}: owned by user {owner}, mode {mode:o}: a CA that others can read or replace proves nothing; remove it, \
         and the next node to start makes a new one",
        path = path.display()
    )]
    NotOurs {
        /// The file.
        path: PathBuf,
        /// User id of its owner.
        owner: u32,
        /// Its permission bits.
        mode: u32,
    },
    /// A certificate has expired, or is not valid yet.
    #[error("{path}: it is valid from {from} to {to}, and it is {now}: {advice}", path = path.display())]
    NotValid {
        /// The file.
        path: PathBuf,
        /// Valid from.
        from: String,
        /// Valid until.
        to: String,
        /// This machine's clock.
        now: String,
        /// What to do.
        advice: &'static str,
    },
    /// A certificate cannot be created.
    #[error("cannot create a certificate: {0}")]
    Make(String),
    /// TLS does not accept the certificates.
    #[error(transparent)]
    Tls(#[from] millrace_net::quic::tls::TlsError),
}

pub(super) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> CredentialsError + '_ {
    move |source| CredentialsError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Extracts certificates or a key from `bytes`, which were read from `path`.
pub(super) fn part<T>(
    path: &Path,
    bytes: &[u8],
    take: impl FnOnce(&Contents) -> Result<T, Problem>,
) -> Result<T, CredentialsError> {
    let taken = Contents::read(bytes).and_then(|contents| take(&contents));
    taken.map_err(|problem| CredentialsError::Content {
        path: path.to_owned(),
        reason: problem.about(path),
    })
}

/// Reads certificates or a key from a file.
pub fn read_part<T>(path: &Path, take: fn(&Contents) -> Result<T, Problem>) -> Result<T, CredentialsError> {
    part(path, &text::read_file(path).map_err(io(path))?, take)
}

/// Writes a new file that only this user can read.
///
/// # Errors
/// The system's; also if the file exists.
pub(crate) fn write_new(path: &Path, text: &str) -> Result<(), CredentialsError> {
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(io(path))?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .map_err(io(path))
}

/// Writes a file in place of the one at `path`, for the same users, or a new one that only this
/// user can read. Whoever reads the old file meanwhile reads all of it.
///
/// # Errors
/// The system's.
pub fn replace(path: &Path, text: &str) -> Result<(), CredentialsError> {
    let new = path.with_added_extension("new");
    // Of an attempt that was interrupted.
    let _ = fs::remove_file(&new);
    write_new(&new, text)?;
    if let Ok(old) = fs::metadata(path)
        && std::os::unix::fs::chown(&new, Some(old.uid()), Some(old.gid())).is_ok()
    {
        fs::set_permissions(&new, old.permissions()).map_err(io(&new))?;
    }
    fs::rename(&new, path).map_err(io(path))
}

/// Writes a certificate or key that was issued, in place of an earlier one if it `renews` that.
///
/// # Errors
/// [`CredentialsError::Exists`]; the system's.
pub fn write_issued(path: &Path, text: &str, renews: bool) -> Result<(), CredentialsError> {
    if renews {
        return replace(path, text);
    }
    write_new(path, text).map_err(|error| match error {
        CredentialsError::Io { path, source } if source.kind() == std::io::ErrorKind::AlreadyExists => {
            CredentialsError::Exists { path }
        }
        other => other,
    })
}

/// Time before the end of a certificate from which the log warns.
const SOON: Duration = Duration::from_hours(30 * 24);
/// Time between two warnings.
const REMIND: Duration = Duration::from_hours(24);

/// Time between two looks whether the files have changed.
const LOOK: Duration = Duration::from_secs(5);

/// The credentials of this node, which are loaded again when their files change.
pub struct NodeCredentials {
    settings: BrokerSettings,
    members: Members,
    node: NodeId,
    loaded: Reloaded<Loaded>,
}

impl NodeCredentials {
    /// Loads them for the first time.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn new(settings: &BrokerSettings, members: &Members, node: NodeId) -> Result<Self, CredentialsError> {
        let paths = [
            &settings.cluster_tls_ca,
            &settings.cluster_tls_cert,
            &settings.cluster_tls_key,
            &settings.cluster_tls_crl,
        ];
        let paths = paths.into_iter().flatten().cloned().collect();
        Ok(Self {
            settings: settings.clone(),
            members: members.clone(),
            node,
            loaded: Reloaded::new("certificates for other nodes", paths, || load(settings, members, node))?,
        })
    }

    /// The credentials with `cluster.tls.anonymous`. They have no files, and so are never loaded again.
    pub(crate) fn anonymous(
        settings: &BrokerSettings,
        members: &Members,
        node: NodeId,
    ) -> Result<Self, CredentialsError> {
        tracing::warn!(
            "the nodes do not authenticate each other: whoever reaches cluster.listen can read, change and delete all \
             topics. See \"Certificates\" in docs/start/operations.md"
        );
        let load = || issued_by(&Ca::anonymous()?, Path::new("cluster.tls.anonymous"), node);
        Ok(Self {
            settings: settings.clone(),
            members: members.clone(),
            node,
            loaded: Reloaded::new("certificates for other nodes", Vec::new(), load)?,
        })
    }

    /// The present ones. Reads files, and is for helper threads.
    #[must_use]
    pub fn current(&self) -> Arc<Loaded> {
        self.loaded.current(|| load(&self.settings, &self.members, self.node))
    }

    /// The present ones, read on a helper thread.
    async fn look(self: &Arc<Self>) -> Arc<Loaded> {
        let this = Arc::clone(self);
        millrace_runtime::spawn_blocking(move || this.current()).await
    }

    /// Has an endpoint, which uses the credentials `used`, use changed ones, as long as `sleep`
    /// returns.
    pub async fn follow(self: Arc<Self>, endpoint: Rc<Endpoint>, mut used: Arc<Loaded>, sleep: impl AsyncFn(Duration)) {
        loop {
            sleep(LOOK).await;
            let now = self.look().await;
            if !Arc::ptr_eq(&used, &now) {
                endpoint.set_credentials(&now.credentials);
                used = now;
            }
        }
    }

    /// Warns once a day when a certificate expires soon, as long as `sleep` returns.
    pub(crate) async fn remind(self: Arc<Self>, sleep: impl AsyncFn(Duration)) {
        loop {
            self.look().await.first_to_end.warn(
                "other nodes will then refuse this one: issue another with `millrace cluster issue --renew`, and copy \
                 it to this node",
            );
            sleep(REMIND).await;
        }
    }
}

/// Credentials, and when they expire.
pub struct Loaded {
    /// For connections to other nodes.
    pub credentials: Credentials,
    /// The certificate that expires first.
    pub first_to_end: Expiry,
}

/// When a certificate expires.
#[derive(Clone, Debug)]
pub struct Expiry {
    path: PathBuf,
    /// Seconds since the epoch.
    at: i64,
}

impl Expiry {
    /// Warns if the certificate expires soon.
    fn warn(&self, advice: &str) {
        let left = self.at - ASN1Time::now().timestamp();
        if left < SOON.as_secs() as i64 {
            tracing::warn!(
                certificate = %self.path.display(),
                days_left = left.max(0) / 86_400,
                "a certificate expires soon, and {advice}"
            );
        }
    }
}

/// Warns once a day when a certificate that clients are shown expires soon or is not valid, as long
/// as `sleep` returns. The stores are read each time, because they are replaced while the broker
/// runs.
pub(crate) async fn remind_of_certificates(stores: Vec<KeyStore>, sleep: impl AsyncFn(Duration)) {
    loop {
        // Listeners may share a store.
        for (_, store) in stores
            .iter()
            .enumerate()
            .filter(|(at, store)| !stores[..*at].contains(store))
        {
            let store = store.clone();
            match millrace_runtime::spawn_blocking(move || expiry_of_store(&store)).await {
                Ok(expiry) => {
                    expiry.warn("clients will then refuse it: `millrace cert broker` with --renew replaces it")
                }
                Err(error) => tracing::error!(%error, "the certificate for clients cannot be used"),
            }
        }
        sleep(REMIND).await;
    }
}

fn expiry_of_store(store: &KeyStore) -> Result<Expiry, Box<dyn std::error::Error + Send + Sync>> {
    let advice = "clients refuse it: `millrace cert broker` with --renew replaces it";
    Ok(expiry(
        store.certificates.name(),
        store.load()?.end_entity_cert()?,
        advice,
    )?)
}

/// The expiry of a file's leaf certificate.
///
/// # Errors
/// The file has no certificate, or the certificate is not valid now.
fn check_validity(path: &Path, pem: &[u8], advice: &'static str) -> Result<Expiry, CredentialsError> {
    expiry(path, &part(path, pem, Contents::leaf)?, advice)
}

/// The latest expiry among a file's CAs.
///
/// # Errors
/// The file has no CA that is valid now.
fn check_cas(path: &Path, pem: &[u8], advice: &'static str) -> Result<Expiry, CredentialsError> {
    let cas = part(path, pem, Contents::certificates)?;
    let each = cas.iter().map(|ca| expiry(path, ca, advice));
    let best = each.max_by_key(|expiry| expiry.as_ref().ok().map(|e| e.at));
    best.expect("a file without certificates was refused")
}

fn expiry(path: &Path, der: &[u8], advice: &'static str) -> Result<Expiry, CredentialsError> {
    let (_, certificate) = parse_x509_certificate(der).map_err(|e| CredentialsError::Content {
        path: path.to_owned(),
        reason: e.to_string(),
    })?;
    let validity = certificate.validity();
    if !validity.is_valid() {
        return Err(CredentialsError::NotValid {
            path: path.to_owned(),
            from: validity.not_before.to_string(),
            to: validity.not_after.to_string(),
            now: ASN1Time::now().to_string(),
            advice,
        });
    }
    Ok(Expiry {
        path: path.to_owned(),
        at: validity.not_after.timestamp(),
    })
}

fn load(settings: &BrokerSettings, members: &Members, node: NodeId) -> Result<Loaded, CredentialsError> {
    let files = [
        &settings.cluster_tls_ca,
        &settings.cluster_tls_cert,
        &settings.cluster_tls_key,
    ]
    .map(Option::as_deref);
    if files == [None; 3] {
        if !members.all_loopback() {
            return Err(CredentialsError::Missing);
        }
        let path = development_ca_path(|name| std::env::var_os(name)).ok_or(CredentialsError::NoStateFolder)?;
        tracing::warn!(
            ca = %path.display(),
            "no certificates are configured; all nodes are on this machine, so this user's development CA is used"
        );
        return issued_by(&development_ca(&path)?, &path, node);
    }
    let [Some(ca_path), Some(certificate_path), Some(key_path)] = files else {
        return Err(CredentialsError::Missing);
    };
    let read = |path: &Path| text::read_file(path).map_err(io(path));
    let [ca, certificate, key] = [read(ca_path)?, read(certificate_path)?, read(key_path)?];
    let of_ca = check_cas(ca_path, &ca, "the cluster needs another CA")?;
    let advice = "issue another with `millrace cluster issue`, or set the clock right";
    let of_node = check_validity(certificate_path, &certificate, advice)?;
    // Here the error can name the file.
    part(key_path, &key, Contents::key)?;
    let revoked = settings.cluster_tls_crl.as_deref().map(read).transpose()?;
    Ok(Loaded {
        credentials: Credentials::from_pem(&ca, &certificate, &key, revoked.as_deref())?,
        first_to_end: if of_ca.at < of_node.at { of_ca } else { of_node },
    })
}

/// New credentials from a CA whose key this node has.
fn issued_by(ca: &Ca, path: &Path, node: NodeId) -> Result<Loaded, CredentialsError> {
    let advice = "remove it, and start all nodes again: the first makes a new one";
    let first_to_end = check_validity(path, ca.certificate.as_bytes(), advice)?;
    // Nothing renews this certificate, so it lasts as long as the CA, whose end is announced.
    let (certificate, key) = ca.issue(node, CA_DAYS)?;
    Ok(Loaded {
        credentials: Credentials::from_pem(ca.certificate.as_bytes(), certificate.as_bytes(), key.as_bytes(), None)?,
        first_to_end,
    })
}

/// Path of the development CA in the user's state folder (XDG base directories). `None` without
/// such a folder: one that users share is no place for a private key.
fn development_ca_path(variable: impl Fn(&str) -> Option<OsString>) -> Option<PathBuf> {
    let folder = |name: &str| variable(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let state = folder("XDG_STATE_HOME").or_else(|| folder("HOME").map(|h| h.join(".local/state")));
    state.map(|state| state.join("millrace/development-ca.pem"))
}

/// Fails unless this user owns the file and nobody else can read or write it.
fn check_ours(path: &Path) -> Result<(), CredentialsError> {
    let (of, mode) = fs::symlink_metadata(path)
        .map(|m| (m.uid(), m.mode() & 0o7777))
        .map_err(io(path))?;
    if of != rustix::process::geteuid().as_raw() || mode & 0o077 != 0 {
        return Err(CredentialsError::NotOurs {
            path: path.to_owned(),
            owner: of,
            mode,
        });
    }
    Ok(())
}

/// Loads the development CA. If there is none, one of the nodes that start at the same time creates
/// it.
fn development_ca(path: &Path) -> Result<Ca, CredentialsError> {
    if !path.exists() {
        let dir = path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(dir).map_err(io(dir))?;
        let mine = dir.join(format!(
            "development-ca.{}.{}",
            std::process::id(),
            uuid::Uuid::new_v4().simple()
        ));
        write_new(&mine, &Ca::new()?.to_text())?;
        // Only one link succeeds, and the file is complete; the other nodes load it.
        let linked = fs::hard_link(&mine, path);
        fs::remove_file(&mine).map_err(io(&mine))?;
        match linked {
            Err(e) if e.kind() != std::io::ErrorKind::AlreadyExists => return Err(io(path)(e)),
            _ => {}
        }
    }
    check_ours(path)?;
    Ca::from_text(&fs::read_to_string(path).map_err(io(path))?, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn nodes_that_start_at_once_find_one_development_ca() {
        let dir = tempfile::tempdir().expect("temporary folder");
        let path = dir.path().join("state/millrace/ca.pem");
        let found: Vec<String> = std::thread::scope(|s| {
            let all: Vec<_> = (0..8)
                .map(|_| s.spawn(|| development_ca(&path).expect("made").key))
                .collect();
            all.into_iter().map(|t| t.join().expect("no panic")).collect()
        });
        assert!(found.iter().all(|key| *key == found[0]));
    }

    #[test]
    fn a_development_ca_lies_where_only_its_user_can_put_it() {
        let none = |_: &str| None;
        assert_eq!(development_ca_path(none), None);
        let empty_state = |name: &str| Some(OsString::from(if name == "HOME" { "/home/a" } else { "" }));
        let path = development_ca_path(empty_state).expect("a home");
        assert_eq!(path, Path::new("/home/a/.local/state/millrace/development-ca.pem"));

        let dir = tempfile::tempdir().expect("temporary folder");
        let path = dir.path().join("ca.pem");
        development_ca(&path).expect("made");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("set");
        assert!(matches!(
            development_ca(&path),
            Err(CredentialsError::NotOurs { mode: 0o644, .. })
        ));
    }
}
