//! The Unix sockets in `local.socket.dir`, one for each shard.

use std::{
    fs::{self, Permissions},
    io,
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
};

use bytestring::ByteString;
use millrace_engine::sync::Budget;
use millrace_net::local::{SocketFile, SocketFileError};
use millrace_ring::greeting;
use millrace_settings::LocalSocketUsers;

use super::{
    connection,
    listen::{self, ListenError},
    service::{Service, local::Offer},
};
use crate::{host::leftovers, shard::context::Shared};

/// Most connections of a shard that have not sent their greeting yet. Others wait in the backlog.
const UNGREETED_MAX: u64 = 8;

/// The sockets of all shards, with their paths; none without `local.socket.dir`.
#[derive(Default)]
pub(crate) struct LocalSockets(Vec<(SocketFile, ByteString)>);

/// Makes the folder if it is missing, checks who controls it, and returns its absolute path.
fn prepare_folder(dir: &Path) -> Result<PathBuf, ListenError> {
    let failed = |error: io::Error| refused(dir, error);
    if !dir.try_exists().map_err(failed)? {
        fs::create_dir_all(dir).map_err(failed)?;
        // The sockets' own mode says who may connect.
        fs::set_permissions(dir, Permissions::from_mode(0o755)).map_err(failed)?;
    }
    let dir = dir.canonicalize().map_err(failed)?;
    // A user who can rename a socket, or a folder above it, can put a relay in its place and read
    // the traffic.
    for folder in dir.ancestors() {
        let found = fs::metadata(folder).map_err(failed)?;
        let (who, remedy) = if ![0, rustix::process::geteuid().as_raw()].contains(&found.uid()) {
            let remedy = "give that folder to root or to the broker's user (chown)";
            ("another user, who owns the folder,", remedy)
        } else if found.mode() & 0o1002 == 0o0002 {
            // Writable by all, without the sticky bit that /tmp has.
            let remedy = "set that folder's sticky bit (chmod +t), or in Kubernetes give the emptyDir `medium: Memory`";
            ("any user", remedy)
        } else {
            continue;
        };
        let reason = format!("{who} could replace the sockets below {}: {remedy}", folder.display());
        return Err(ListenError::new(dir.display(), reason));
    }
    Ok(dir)
}

fn refused(path: &Path, reason: impl std::fmt::Display) -> ListenError {
    ListenError::new(path.display(), format!("{reason}; choose another local.socket.dir"))
}

/// Warns if sockets that are meant for a group of clients get the broker's own group. Those clients
/// would stay on TCP, and report no error.
fn check_group(dir: &Path) -> io::Result<()> {
    // Files inherit the group of a folder only if it has the setgid bit.
    if fs::metadata(dir)?.mode() & 0o2000 == 0 {
        tracing::warn!(
            dir = %dir.display(),
            "local.socket.users=group admits only the broker's own group, because the folder lacks the setgid bit. \
             Other users' clients stay on TCP: give the folder their group and mode 2750. systemd resets both in a \
             RuntimeDirectory"
        );
    }
    Ok(())
}

impl LocalSockets {
    /// Binds the sockets. No client gets a ticket for them before [`accept`](Self::accept).
    pub(crate) fn bind(shared: &Shared) -> Result<Self, ListenError> {
        let settings = shared.static_settings.broker(|_| None);
        let Some(dir) = &settings.local_socket_dir else {
            return Ok(Self(Vec::new()));
        };
        let dir = prepare_folder(dir)?;
        if settings.local_socket_users == LocalSocketUsers::Group {
            check_group(&dir).map_err(|error| refused(&dir, error))?;
        }
        let mode = match settings.local_socket_users {
            LocalSocketUsers::Owner => 0o600,
            LocalSocketUsers::Group => 0o660,
            LocalSocketUsers::All => 0o666,
        };
        let bind = |shard| {
            let path = dir.join(greeting::socket_name(shared.node_id.0, shard));
            let told = path.to_str().ok_or_else(|| refused(&path, "the path is not UTF-8"))?;
            let in_use = |error: &SocketFileError| matches!(error, SocketFileError::InUse);
            let bound = leftovers::take(|| SocketFile::bind(&path, mode), in_use);
            Ok((bound.map_err(|error| refused(&path, error))?, told.into()))
        };
        (0..shared.shards).map(bind).collect::<Result<_, _>>().map(Self)
    }

    /// Makes each shard advertise all sockets, and accept clients on its own socket.
    pub(crate) async fn accept(self, service: &Rc<Service>) -> Result<(), ListenError> {
        let Some((_, first)) = self.0.first() else {
            return Ok(());
        };
        if service.clients.listeners.iter().all(|listener| listener.tls.is_some()) {
            tracing::warn!("local.socket.dir has no effect: all listeners use TLS, and their clients stay on TCP");
            return Ok(());
        }
        tracing::info!(first = %first, "clients on this host can use a local socket of each shard");
        let offer = Arc::new(Offer::new(self.0.iter().map(|(_, path)| path.clone()).collect()));
        for (shard, (socket, path)) in self.0.into_iter().enumerate() {
            let offer = Arc::clone(&offer);
            let accepting = service.router.call(service, shard, move |service| async move {
                service.local.offer.get_or_init(|| offer);
                millrace_runtime::spawn(accept_clients(service, socket)).detach();
            });
            accepting.await.map_err(|error| ListenError::new(path, error))?;
        }
        Ok(())
    }
}

async fn accept_clients(service: Rc<Service>, socket: SocketFile) {
    let ungreeted = Budget::new(UNGREETED_MAX);
    let next = async || {
        let place = ungreeted.acquire(1).await;
        Ok((millrace_runtime::net::accept(socket.as_fd()).await?, place))
    };
    while let Some((stream, place)) = listen::next_client(&service, &next).await {
        millrace_runtime::spawn(connection::local::serve(Rc::clone(&service), stream, place)).detach();
    }
}
