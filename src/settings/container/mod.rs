//! What the container image reads in addition, so that it can stand in for the Kafka images of Apache, Confluent and
//! Bitnami.
//!
//! [`variables`] gives `KAFKA_…` variables their meaning. Once all sources are read, [`addresses`], [`logins`],
//! [`nodes`], [`stores`] and [`volumes`] derive the settings that those images, or Kafka itself, would imply.
//! [`scripts`] has what those images would run, and [`trust`] how the nodes authenticate each other.
//!
//! Invariant: a setting about security or the data's place is followed or refused, and never left unused.

mod addresses;
mod logins;
mod nodes;
mod scripts;
mod stores;
mod trust;
mod variables;
mod volumes;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use self::variables::warning_outside;
use super::{
    container_tasks::ContainerTasks,
    errors::{ConfigError, Origin},
    sources::{Given, Sources},
    static_settings::{ImageUse, StaticSettings},
};

/// The image sets this variable to `/`. The paths of this module are below its value.
const ROOT_VARIABLE: &str = "MILLRACE_IMAGE_ROOT";
/// The image's own settings, which give way to all derived ones.
const DEFAULTS: &str = "usr/share/millrace/defaults.properties";
/// Where people mount the settings of Kafka's images, and under which names.
const MOUNTED_FOLDERS: [&str; 5] = [
    "mnt/shared/config",
    "opt/kafka/config",
    "etc/kafka",
    BITNAMI_MOUNTED,
    BITNAMI_OWN,
];
const BITNAMI_MOUNTED: &str = "bitnami/kafka/config";
/// Bitnami's image copies the mounted files into this folder.
const BITNAMI_OWN: &str = "opt/bitnami/kafka/config";
const MOUNTED_NAMES: [&str; 3] = ["server.properties", "kraft/server.properties", "kafka.properties"];
/// The variables in which the images of Kafka take the id of a cluster.
const CLUSTER_IDS: [&str; 3] = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
const PROTOCOL: &str = "security.protocol";

/// The sources of a broker's settings, in the image or outside it.
#[derive(Debug)]
pub struct Surroundings {
    /// The caller adds the options of the command line.
    pub sources: Sources,
    image: Option<Image>,
}

#[derive(Debug)]
struct Image {
    root: PathBuf,
    /// A variable or a mounted file was written for Kafka.
    replaces_kafka: bool,
    /// Variables and settings that have no effect.
    unused: Vec<String>,
    /// Variables that are no settings, by their dotted names. Those that nothing takes out have no effect.
    deferred: BTreeMap<String, Given>,
    /// The mounted settings, if Bitnami's image would skip all variables because of them.
    bitnami_file: Option<PathBuf>,
    /// A variable that only Bitnami's image has. That image advertises the host's name by default.
    of_bitnami: Option<Given>,
    /// The value of one of [`CLUSTER_IDS`].
    cluster_id: Option<String>,
    tasks: ContainerTasks,
}

impl Surroundings {
    /// Reads a file of settings and the environment.
    pub fn load(file: Option<&Path>, mut environment: BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let mut sources = Sources::default();
        if let Some(file) = file {
            sources.load_file(file)?;
        }
        let root = environment.remove(ROOT_VARIABLE).filter(|root| !root.is_empty());
        let Some(root) = root.map(PathBuf::from) else {
            environment
                .iter()
                .filter_map(|(name, value)| warning_outside(name, value))
                .for_each(|warning| sources.warn(warning));
            sources.load_environment(environment.into_iter())?;
            return Ok(Self { sources, image: None });
        };
        let cluster_ids = CLUSTER_IDS.iter().filter_map(|name| environment.get(*name));
        let mut image = Image {
            cluster_id: cluster_ids.map(|id| id.trim().to_owned()).find(|id| !id.is_empty()),
            root,
            replaces_kafka: false,
            unused: Vec::new(),
            deferred: BTreeMap::new(),
            bitnami_file: None,
            of_bitnami: None,
            tasks: ContainerTasks::default(),
        };
        // A file that the user names replaces all others.
        if file.is_none_or(|file| file == image.root.join(DEFAULTS))
            && let Some(mounted) = image.mounted_file()?
        {
            sources.load_file(&mounted)?;
            image.replaces_kafka = true;
            image.bitnami_file = mounted.starts_with(image.root.join(BITNAMI_MOUNTED)).then_some(mounted);
        }
        sources.load_environment(environment.clone().into_iter())?;
        variables::follow(&mut image, &mut sources, &environment)?;
        Ok(Self {
            sources,
            image: Some(image),
        })
    }

    /// As [`Sources::finish`].
    pub fn finish(self) -> Result<StaticSettings, ConfigError> {
        let Self { mut sources, image } = self;
        let Some(mut image) = image else {
            return sources.finish();
        };
        volumes::choose(&mut image, &mut sources)?;
        variables::follow_debeziums_id(&mut image, &mut sources)?;
        scripts::check(&image, &mut sources)?;
        image.tasks.topics = scripts::take_topics(&mut image, &mut sources);
        if !image.replaces_kafka {
            let mut settings = sources.finish()?.in_image(ImageUse::Own, image.take_unused());
            addresses::warn_if_local(&mut settings);
            return Ok(settings);
        }
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        addresses::derive(&mut image, &mut sources, &host)?;
        nodes::name_controllers(&mut sources)?;
        if let Some(settings) = nodes::of_controller(&sources)? {
            return Ok(settings);
        }
        variables::check_protocol(&image, &sources)?;
        stores::follow(&mut image, &mut sources)?;
        let password = logins::follow(&mut image, &mut sources)?;
        let cluster = nodes::derive(&mut image, &mut sources, &host)?;
        if password.is_some() && cluster.is_some() {
            image
                .unused
                .retain(|name| !CLUSTER_IDS.iter().any(|id| name.ends_with(id)));
        }
        let protocol = image.explicit(&sources, PROTOCOL);
        let mut settings = sources.finish()?.in_image(ImageUse::ForKafka, image.take_unused());
        settings.container_tasks = image.tasks;
        if let Some(given) = protocol.filter(|given| given.value != settings.get(PROTOCOL)) {
            let reason = format!(
                "{PROTOCOL} contradicts the first listener, which is {}: give both the same protocol",
                settings.get(PROTOCOL)
            );
            return Err(refusal(&given.origin, reason));
        }
        addresses::warn_if_local(&mut settings);
        volumes::check_no_data_is_left(&image.root, &settings)?;
        if let Some(cluster) = cluster {
            trust::choose(&cluster, password, image.cluster_id, &mut settings)?;
        }
        Ok(settings)
    }
}

impl Image {
    fn mounted_file(&self) -> Result<Option<PathBuf>, ConfigError> {
        let all = MOUNTED_FOLDERS
            .iter()
            .flat_map(|folder| MOUNTED_NAMES.map(|name| self.root.join(folder).join(name)));
        // A file in a folder that this user cannot enter must not count as missing.
        let mut found = all.filter(|file| file.try_exists().unwrap_or(true));
        let first = found.next();
        if let Some(first) = &first
            && let Some(path) = found.find(|file| file.exists())
        {
            let reason = format!("{} has settings too: mount only one of them", first.display());
            return Err(ConfigError::File { path, reason });
        }
        Ok(first)
    }

    /// The place of a file that a variable names by its absolute path.
    fn path_of(&self, named: &str) -> PathBuf {
        let relative = Path::new(named.trim_start_matches('/'));
        let path = self.root.join(relative);
        let mounted = relative
            .strip_prefix(BITNAMI_OWN)
            .map(|name| self.root.join(BITNAMI_MOUNTED).join(name));
        mounted.ok().filter(|mounted| mounted.exists()).unwrap_or(path)
    }

    fn defer(&mut self, origin: &Origin, name: &str, value: &str) {
        let given = Given {
            origin: origin.clone(),
            value: value.to_owned(),
        };
        self.deferred.insert(name.to_owned(), given);
    }

    fn take_unused(&mut self) -> Vec<String> {
        let mut unused = std::mem::take(&mut self.unused);
        unused.extend(self.deferred.values().map(|given| given.origin.to_string()));
        unused
    }

    fn is_default(&self, given: &Given) -> bool {
        matches!(&given.origin, Origin::File { path, .. } if *path == self.root.join(DEFAULTS))
    }

    /// A value that the user has given.
    fn explicit(&self, sources: &Sources, name: &str) -> Option<Given> {
        sources
            .get(name)
            .filter(|given| !given.value.is_empty() && !self.is_default(given))
            .cloned()
    }
}

/// The value that counts so far; empty if there is none.
fn text_of<'a>(sources: &'a Sources, name: &str) -> &'a str {
    sources.get(name).map_or("", |given| &given.value)
}

fn refusal(origin: &Origin, reason: impl Into<String>) -> ConfigError {
    ConfigError::Invalid {
        origin: origin.clone(),
        reason: reason.into(),
    }
}
