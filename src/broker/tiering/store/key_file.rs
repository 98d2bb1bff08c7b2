//! Reads a bucket's credentials file, and reloads it when it changes.
//!
//! A file that is being rewritten can look complete while it lacks its token, or the end of a key. So a new content
//! counts only once two reads agree, and never replaces keys that the store accepts by keys that it refuses.

use std::{io, path::Path, sync::Arc, time::Duration};

use millrace_net::text;
use millrace_settings::{
    ConfigError,
    object_store::{Bucket, Credentials},
};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    bucket::BucketStore,
    clients::{Clients, clients, unusable_keys},
    keys,
};

/// Time between two reads of the file.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Most reads between two tries of refused keys. New keys of AWS take some seconds to become valid.
const READS_PER_TRY_MAX: u64 = 64;

/// The clients for a bucket's credentials, and what the file had if there is one.
pub(super) struct Loaded {
    pub(super) clients: Arc<Clients>,
    pub(super) text: Option<String>,
    pub(super) warnings: Vec<String>,
}

/// It blocks.
pub(super) fn load(bucket: &Bucket) -> Result<Loaded, ConfigError> {
    match &bucket.credentials {
        Credentials::File(path) => from_text(bucket, path, text::read(path)),
        Credentials::Instance | Credentials::Workload => Ok(Loaded {
            clients: clients(bucket, None)?,
            text: None,
            warnings: Vec::new(),
        }),
    }
}

fn from_text(bucket: &Bucket, path: &Path, text: io::Result<String>) -> Result<Loaded, ConfigError> {
    let text = text.map_err(|e| unusable_keys(bucket, e))?;
    let (keys, warnings) = keys::read(bucket, &text).map_err(|e| unusable_keys(bucket, e))?;
    Ok(Loaded {
        clients: clients(bucket, Some(&keys))?,
        text: Some(text),
        warnings: Vec::from_iter(
            warnings
                .iter()
                .map(|warning| format!("in {}, {warning}", path.display())),
        ),
    })
}

/// Follows the changes of the file, whose content at the start was `settled`. It ends at once if there is no file.
pub(super) async fn watch(store: Arc<BucketStore>, mut settled: Option<String>) {
    let Credentials::File(path) = &store.bucket.credentials else {
        return;
    };
    let (mut previous, mut same_reads) = (settled.clone(), 0u64);
    loop {
        sleep(READ_INTERVAL).await;
        // A pipe can be read only once, and a file that is being replaced may be missing.
        let file = path.clone();
        let Ok(Some(found)) = spawn_blocking(move || file.is_file().then(|| text::read(&file))).await else {
            continue;
        };
        let text = found.as_ref().ok().cloned();
        same_reads = if text == previous { same_reads + 1 } else { 0 };
        previous.clone_from(&text);
        let is_due = same_reads.is_power_of_two() || same_reads > 0 && same_reads.is_multiple_of(READS_PER_TRY_MAX);
        if text == settled || !is_due {
            continue;
        }
        let (bucket, file) = (store.bucket.clone(), path.clone());
        let Ok(loaded) = spawn_blocking(move || from_text(&bucket, &file, found)).await else {
            continue;
        };
        match loaded {
            Err(error) => tracing::warn!("{error}. The earlier keys stay in use"),
            Ok(loaded) => {
                if let Err(error) = store.replace_clients(loaded.clients).await {
                    if same_reads == 1 {
                        tracing::warn!("the earlier keys stay in use until the new ones work: {error}");
                    }
                    continue;
                }
                tracing::info!(file = %path.display(), "reloaded the keys of the object store");
                for warning in loaded.warnings {
                    tracing::warn!("{warning}");
                }
            }
        }
        settled = text;
    }
}
