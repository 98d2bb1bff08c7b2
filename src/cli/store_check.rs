//! Whether a broker can use its object store, and whose data is there: a part of `millrace doctor`.

use std::path::Path;

use bytes::Bytes;
use futures_lite::future::block_on;
use millrace_broker::{
    data_dir::identity,
    host::doctor::{Finding, Level, finding},
    tiering::{
        reads::names,
        store::{ObjectStore, Store, StoreError},
    },
};
use millrace_settings::{StaticSettings, object_store::URL};

use crate::systemd_unit;

const WHAT: &str = "object store";
/// Prefix of the probe's name. The probe is an object in the top folder, where clusters have only folders.
const PROBE: &str = "doctor-probe-";
/// Most folders that are looked into, with one request each.
const FOLDERS_MAX: usize = 100;

/// Tries each kind of request on the store, if the settings have one. `data_dir` tells which cluster is the
/// broker's own. A store that fails is only a warning: a broker starts without it.
#[must_use]
pub fn examine(settings: &StaticSettings, data_dir: &Path) -> Vec<Finding> {
    let store = match Store::open(settings, &[]) {
        Ok(Some(store)) => store,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![finding(WHAT, Level::Fatal, error.to_string())],
    };
    let url = settings.broker(|_| None).remote_storage_url.unwrap_or_default();
    let examined = block_on(async {
        probe(&store).await?;
        let works = finding(WHAT, Level::Good, format!("{url}: writes, reads, lists and deletes"));
        Ok::<_, StoreError>(vec![works, clusters(&store, identity::cluster_id(data_dir)).await?])
    });
    let mut findings = examined.unwrap_or_else(|error| vec![finding(WHAT, Level::Warning, format!("{url}: {error}"))]);
    findings.extend((store.warnings().iter()).map(|warning| finding(WHAT, Level::Warning, warning.clone())));
    if let Some(folder) = store
        .folder()
        .filter(|folder| systemd_unit::makes_read_only(folder, data_dir))
    {
        let text = format!(
            "millrace.service makes the folder read-only for the broker: add ReadWritePaths=\"{}\" with `systemctl edit \
             millrace`",
            folder.display()
        );
        findings.push(finding(WHAT, Level::Warning, text));
    }
    findings
}

async fn probe(store: &Store) -> Result<(), StoreError> {
    let name = format!("{PROBE}{:016x}", fastrand::u64(..));
    let content = Bytes::from_static(b"Written by `millrace doctor`. It is safe to delete.\n");
    let expect = |holds: bool, operation, what: &str| {
        let (name, reason) = (name.clone(), format!("{what}: use a store with strong consistency"));
        holds.then_some(()).ok_or(StoreError::Failed {
            operation,
            name,
            reason,
        })
    };
    let is_listed = async || {
        Ok(store
            .list_after(String::new(), PROBE.into())
            .await?
            .iter()
            .any(|(n, _)| *n == name))
    };
    store.put(name.clone(), vec![content.clone()]).await?;
    let read = async {
        let part = store.get(name.clone(), 8..20).await?;
        expect(
            part == content[8..20],
            "read",
            "it returns other bytes than were written",
        )?;
        expect(is_listed().await?, "list", "a new object is not listed")
    };
    read.await.and(store.delete(vec![name.clone()]).await)?;
    expect(!is_listed().await?, "delete", "a deleted object is still listed")
}

/// Says which clusters have claimed the store. `own` is the cluster of the data folder.
async fn clusters(store: &Store, own: Option<String>) -> Result<Finding, StoreError> {
    let mut folders = store.list(String::new()).await?.folders;
    if folders.len() > FOLDERS_MAX {
        let text = format!(
            "it has {} folders: give the cluster a prefix of its own in {URL}",
            folders.len()
        );
        return Ok(finding(WHAT, Level::Warning, text));
    }
    folders.sort();
    let mut found = Vec::new();
    for folder in folders {
        if !store.list(names::claims(&folder)).await?.objects.is_empty() {
            found.push(folder);
        }
    }
    let (own, others): (Vec<_>, Vec<_>) = found.into_iter().partition(|id| Some(id) == own.as_ref());
    let (level, text) = match (own.first(), others.join(", ").as_str()) {
        (None, "") => (Level::Good, "no cluster has data there yet".into()),
        (Some(own), "") => (
            Level::Good,
            format!("it has the data of this data folder's cluster, {own}"),
        ),
        (Some(own), others) => (
            Level::Good,
            format!("it has the data of this data folder's cluster, {own}, and that of {others}"),
        ),
        (None, others) => (
            Level::Warning,
            format!(
                "it has the data of the cluster {others}, which is not this data folder's. Join that cluster, restore \
                 it with `millrace cluster restore`, or choose another {URL}"
            ),
        ),
    };
    Ok(finding(WHAT, level, text))
}
