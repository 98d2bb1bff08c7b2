//! Puts the data into the volume that is mounted for it.

use std::{fs, path::Path};

use millrace_engine::format::layout;
use rustix::fs::Access;

use super::{DEFAULTS, Image, refusal};
use crate::{
    container_tasks::DISCOVERED,
    errors::{ConfigError, Origin},
    sources::Sources,
    static_settings::StaticSettings,
};

const DATA_DIR: &str = "data.dir";
/// The image's default, and the default with another file of settings.
const OWN_FOLDERS: [&str; 2] = ["var/lib/millrace", "var/lib/millrace/millrace-data"];
/// The default folders of Kafka and its images, each with the mount points that hold it.
const KAFKA_FOLDERS: [(&str, &[&str]); 4] = [
    ("var/lib/kafka/data", &["/var/lib/kafka", "/var/lib/kafka/data"]),
    (
        "bitnami/kafka/data",
        &["/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"],
    ),
    ("tmp/kraft-combined-logs", &["/tmp/kraft-combined-logs"]),
    ("tmp/kafka-logs", &["/tmp/kafka-logs"]),
];
/// The folder in the volume of wurstmeister's and Debezium's images. Others mount certificates at such a name, so
/// it counts only if there is no other volume.
const SHORT_FOLDER: (&str, &[&str]) = ("kafka/data", &["/kafka", "/kafka/data"]);
/// Volumes below these folders are not meant for records.
const NOT_FOR_DATA: [&str; 9] = [
    "/dev",
    "/etc",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/lib/millrace",
    "/var/log",
    "/var/run",
];

/// Whether the folder that [`choose`] has left in `sources` has data, and has found no cluster through a directory.
pub(super) fn has_run_alone(image: &Image, sources: &Sources) -> bool {
    let named = [DATA_DIR, "log.dirs", "log.dir"]
        .into_iter()
        .find_map(|name| sources.get(name));
    let folder = named.map_or_else(
        || image.root.join(OWN_FOLDERS[1]),
        |given| given.value.trim().trim_end_matches(',').into(),
    );
    has_data(&folder) && !folder.join(DISCOVERED).exists()
}

fn has_own_data(image: &Image) -> bool {
    OWN_FOLDERS.iter().any(|folder| has_data(&image.root.join(folder)))
}

fn has_data(dir: &Path) -> bool {
    layout::checkpoint_dir(dir).exists()
}

/// Replaces the image's default of `data.dir`, unless that folder is in use.
pub(super) fn choose(image: &mut Image, sources: &mut Sources) -> Result<(), ConfigError> {
    let points = mount_points(&image.root)?;
    let is_held = |holders: &[&str]| points.iter().any(|point| holders.contains(&point.as_str()));
    let held = KAFKA_FOLDERS.into_iter().filter(|(_, holders)| is_held(holders));
    let mut mounted = Vec::from_iter(held.map(|(folder, _)| folder));
    if image.replaces_kafka {
        check_named_folders(image, sources, &mounted)?;
    }
    if image.explicit(sources, DATA_DIR).is_some() {
        return Ok(());
    }
    if ["log.dirs", "log.dir"]
        .iter()
        .any(|name| image.explicit(sources, name).is_some())
    {
        sources.remove(DATA_DIR);
        return Ok(());
    }
    let (short, holders) = SHORT_FOLDER;
    if mounted.is_empty() && is_held(holders) && may_be_written(&image.root.join(short)) {
        mounted.push(short);
    }
    match mounted[..] {
        _ if has_own_data(image) => Ok(()),
        [] => {
            warn_of_unused(image, sources, &points);
            Ok(())
        }
        [folder] => {
            let origin = Origin::File {
                path: image.root.join(DEFAULTS),
                line: 1,
            };
            sources.put(origin, DATA_DIR, &image.root.join(folder).to_string_lossy())
        }
        [first, second, ..] => Err(ConfigError::Host {
            setting: DATA_DIR,
            reason: format!("both /{first} and /{second} are in volumes: name one of them in KAFKA_LOG_DIRS"),
        }),
    }
}

fn check_named_folders(image: &mut Image, sources: &mut Sources, mounted: &[&str]) -> Result<(), ConfigError> {
    let dirs = image.explicit(sources, "log.dirs");
    // As in Kafka, whichever source has precedence.
    if dirs.is_some() && sources.remove("log.dir").is_some() {
        image.unused.push("log.dir".into());
    }
    let dir = image.explicit(sources, "log.dir");
    let named = dirs.as_ref().or(dir.as_ref()).map(|given| Path::new(&given.value));
    if let Some(metadata) = sources
        .get("metadata.log.dir")
        .filter(|given| Some(Path::new(&given.value)) != named)
    {
        return Err(refusal(
            &metadata.origin,
            "the metadata is always in the data folder: remove metadata.log.dir",
        ));
    }
    for folder in mounted
        .iter()
        .filter(|folder| named.is_some_and(|named| !named.starts_with(image.root.join(folder))))
    {
        // Bitnami's KAFKA_LOG_DIR is the folder of the broker's messages.
        if let Some(dir) = &dir {
            return Err(refusal(
                &dir.origin,
                format!("the data would miss the volume with /{folder}: remove it, or use KAFKA_LOG_DIRS"),
            ));
        }
        sources.warn(format!(
            "the volume with /{folder} gets no data, since log.dirs names another folder"
        ));
    }
    Ok(())
}

fn may_be_written(folder: &Path) -> bool {
    let nearest = folder.ancestors().find(|folder| folder.exists());
    nearest.is_some_and(|folder| rustix::fs::access(folder, Access::WRITE_OK).is_ok())
}

/// Warns of the volumes that may have been meant for the data: the empty ones, and that of [`SHORT_FOLDER`].
fn warn_of_unused(image: &Image, sources: &mut Sources, points: &[String]) {
    let is_candidate = |point: &&String| !NOT_FOR_DATA.iter().any(|folder| Path::new(point).starts_with(folder));
    for point in points.iter().filter(is_candidate) {
        let entries = fs::read_dir(image.path_of(point));
        let is_empty = entries.is_ok_and(|entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"));
        if image.replaces_kafka && is_empty || SHORT_FOLDER.1.contains(&point.as_str()) {
            sources.warn(format!(
                "the volume at {point} gets no data: if it is meant for that, name it in KAFKA_LOG_DIRS"
            ));
        }
    }
}

fn mount_points(root: &Path) -> Result<Vec<String>, ConfigError> {
    let path = root.join("proc/self/mountinfo");
    let mounts = fs::read(&path).map_err(|error| ConfigError::File {
        path,
        reason: error.to_string(),
    })?;
    let mounts = String::from_utf8_lossy(&mounts);
    // The fifth field is the mount point (proc_pid_mountinfo(5)).
    Ok(mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .map(Into::into)
        .collect())
}

/// Fails if the broker would start empty beside its data. The image of version 0.3 ignores `KAFKA_LOG_DIRS`.
pub(super) fn check_no_data_is_left(root: &Path, settings: &StaticSettings) -> Result<(), ConfigError> {
    let chosen = settings.get(DATA_DIR);
    let mut usual = OWN_FOLDERS
        .into_iter()
        .chain(KAFKA_FOLDERS.map(|(folder, _)| folder))
        .chain([SHORT_FOLDER.0]);
    if !has_data(Path::new(chosen))
        && let Some(other) = usual.find(|folder| has_data(&root.join(folder)))
    {
        return Err(ConfigError::Host {
            setting: DATA_DIR,
            reason: format!(
                "{chosen} has no data, but /{other} has: set KAFKA_LOG_DIRS=/{other}, or unmount that volume"
            ),
        });
    }
    Ok(())
}
