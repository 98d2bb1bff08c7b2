//! Which folders the broker's systemd unit lets it write to. `millrace doctor` runs outside the unit, so only the
//! unit's files tell.

use std::{
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
};

const UNIT: &str = "millrace.service";
/// Where systemd looks for units, in the order of precedence. `SYSTEMD_UNIT_PATH` comes first, as for systemd.
const FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
];

/// Whether the installed unit is for a broker with this data folder, and makes `folder` read-only for it.
pub(crate) fn makes_read_only(folder: &Path, data_dir: &Path) -> bool {
    let is_below = |path: &Path, roots: &[PathBuf]| {
        let resolved = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.into());
        roots.iter().any(|root| resolved(path).starts_with(resolved(root)))
    };
    (installed().as_deref().and_then(writable))
        .is_some_and(|roots| is_below(data_dir, &roots) && !is_below(folder, &roots))
}

/// The text of the unit, followed by that of its drop-ins.
fn installed() -> Option<String> {
    let own = env::var_os("SYSTEMD_UNIT_PATH").unwrap_or_default();
    let own = env::split_paths(&own).filter(|folder| folder.is_absolute());
    let folders = Vec::from_iter(own.chain(FOLDERS.map(PathBuf::from)));
    let unit = folders
        .iter()
        .find_map(|folder| fs::read_to_string(folder.join(UNIT)).ok())?;
    let mut drop_ins = BTreeMap::new();
    for folder in &folders {
        for entry in fs::read_dir(folder.join(format!("{UNIT}.d")))
            .into_iter()
            .flatten()
            .flatten()
        {
            drop_ins.entry(entry.file_name()).or_insert_with(|| entry.path());
        }
    }
    let files = drop_ins
        .values()
        .filter(|path| path.extension().is_some_and(|end| end == "conf"));
    let texts = files.filter_map(|path| fs::read_to_string(path).ok());
    Some(texts.fold(unit, |all, text| all + "\n" + &text))
}

/// The writable folders, if `ProtectSystem=strict` makes all others read-only.
fn writable(unit: &str) -> Option<Vec<PathBuf>> {
    let unit = unit.replace("\r\n", "\n").replace("\\\n", " ");
    let values = |name: &str| {
        let assigned = unit.lines().filter_map(|line| line.split_once('='));
        let all = Vec::from_iter(assigned.filter_map(|(key, value)| (key.trim() == name).then_some(value.trim())));
        // An empty value resets the setting.
        all.rsplit(|value| value.is_empty()).next().unwrap_or_default().to_vec()
    };
    let paths = |name: &str, base: &str| {
        // Every second piece is within quotes.
        let pieces = values(name).into_iter().flat_map(|value| value.split('"').enumerate());
        let words = pieces.flat_map(|(index, piece)| piece.split(move |c: char| index % 2 == 0 && c.is_whitespace()));
        let words = words
            .map(|word| word.trim_start_matches(['-', '+']))
            .filter(|word| !word.is_empty());
        Vec::from_iter(words.map(|word| Path::new(base).join(word)))
    };
    let is_strict = values("ProtectSystem").last() == Some(&"strict");
    is_strict.then(|| [paths("ReadWritePaths", "/"), paths("StateDirectory", "/var/lib")].concat())
}
