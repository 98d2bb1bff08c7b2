//! Makes the Kafka messages of `millrace-net`, and what else follows from the table of definitions.
//! Run `cargo run -p millrace-protocol` after a change to `net/wire/generator/*.txt`.

mod lists;
mod rust;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs, io,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use table::{Api, Versions};

const MESSAGES: &str = include_str!("../messages.txt");
const EXTENSIONS: &str = include_str!("../extensions.txt");
const ERRORS: &str = include_str!("../errors.txt");

/// Where COMPAT.md's table begins and ends.
const TABLE: [&str; 2] = [
    "<!-- Made from net/wire/generator/messages.txt. -->\n\n",
    "\n<!-- End. -->\n",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = root();
    let made = make(&root)?;
    for path in outdated(&root, &made)? {
        println!("{}", path.display());
        match made.get(&path) {
            Some(text) => fs::write(root.join(&path), text)?,
            None => fs::remove_file(root.join(&path))?,
        }
    }
    Ok(())
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// All files by their paths in the repository.
fn make(root: &Path) -> Result<BTreeMap<PathBuf, String>, Box<dyn std::error::Error>> {
    let apis = table::parse(MESSAGES).map_err(|e| format!("messages.txt, {e}"))?;
    let extensions = table::parse(EXTENSIONS).map_err(|e| format!("extensions.txt, {e}"))?;
    let mut served = Vec::new();
    for api in apis.iter().chain(&extensions) {
        if let Some(versions) = api.served {
            if !api.versions.covers(versions) {
                return Err(format!("{}: Kafka does not have all versions served", api.name).into());
            }
            served.push((api, versions));
        }
    }
    let source = Path::new("net/wire/src/kafka");
    let mut files = BTreeMap::new();
    let of_kafka = apis.iter().filter(|api| api.served.is_some()).count();
    for (place, (api, versions)) in served.iter().enumerate() {
        let table = if place < of_kafka {
            "messages.txt"
        } else {
            "extensions.txt"
        };
        let path = source.join(format!("messages/{}.rs", rust::snake(&api.name)));
        files.insert(path, format(&rust::module(api, *versions, table)?)?);
    }
    let (kafka, own) = served.split_at(of_kafka);
    files.insert(source.join("apis.rs"), format(&lists::apis(kafka, own)?)?);
    files.insert(source.join("messages/mod.rs"), format(&lists::messages(&served)?)?);
    files.insert(source.join("errors.rs"), format(&errors()?)?);

    let compat = fs::read_to_string(root.join("COMPAT.md"))?;
    let (before, rest) = compat
        .split_once(TABLE[0])
        .ok_or("COMPAT.md has no place for the table")?;
    let (_, after) = rest.split_once(TABLE[1]).ok_or("COMPAT.md's table has no end")?;
    let table = format!(
        "{before}{}{}{}{after}",
        TABLE[0],
        markdown(&apis, &extensions)?,
        TABLE[1]
    );
    files.insert("COMPAT.md".into(), table);
    Ok(files)
}

/// Files that are not as made, and messages that are of no API any more.
fn outdated(root: &Path, made: &BTreeMap<PathBuf, String>) -> io::Result<BTreeSet<PathBuf>> {
    let mut out = BTreeSet::new();
    for (path, text) in made {
        if fs::read_to_string(root.join(path)).ok().as_ref() != Some(text) {
            out.insert(path.clone());
        }
    }
    let messages = Path::new("net/wire/src/kafka/messages");
    for entry in fs::read_dir(root.join(messages))? {
        let path = messages.join(entry?.file_name());
        if !made.contains_key(&path) {
            out.insert(path);
        }
    }
    Ok(out)
}

fn format(source: &str) -> Result<String, Box<dyn std::error::Error>> {
    let mut rustfmt = Command::new("rustfmt")
        .args(["--edition", "2024", "--config-path"])
        .arg(root())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = rustfmt.stdin.take().ok_or("rustfmt has no input")?;
    input.write_all(source.as_bytes())?;
    drop(input);
    let out = rustfmt.wait_with_output()?;
    if !out.status.success() {
        return Err(format!("rustfmt refuses:\n{source}").into());
    }
    Ok(String::from_utf8(out.stdout)?)
}

fn errors() -> Result<String, Box<dyn std::error::Error>> {
    let mut variants = String::new();
    let mut arms = String::new();
    for line in ERRORS.lines().filter(|l| !l.is_empty() && !l.starts_with('#')) {
        let (code, name) = line
            .trim()
            .split_once(' ')
            .ok_or_else(|| format!("errors.txt: {line}"))?;
        writeln!(variants, "{name} = {code},")?;
        writeln!(arms, "{code} => Self::{name},")?;
    }
    Ok(format!(
        "// @generated\n//! Kafka's error codes. Made from `net/wire/generator/errors.txt`.\n\nuse std::fmt;\n\n\
         /// An error by its name in Kafka's protocol guide.\n#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]\n\
         #[allow(missing_docs, reason = \"Kafka's protocol guide says what they mean\")]\npub enum ResponseError {{\n\
         {variants}}}\n\nimpl ResponseError {{\n/// The number in a response.\n#[must_use]\n\
         pub const fn code(self) -> i16 {{ self as i16 }}\n\n\
         /// The error of a number; `None` for 0, which is none, and for numbers of later versions.\n#[must_use]\n\
         pub const fn from_code(code: i16) -> Option<Self> {{\nSome(match code {{\n{arms}_ => return None,\n}})\n}}\n\
         }}\n\nimpl fmt::Display for ResponseError {{\nfn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {{\n\
         fmt::Debug::fmt(self, f)\n}}\n}}"
    ))
}

fn markdown(apis: &[Api], extensions: &[Api]) -> Result<String, std::fmt::Error> {
    let mut out = String::from("| API | versions | of Kafka 4.4 | deviations from Kafka |\n|---|---|---|---|\n");
    for api in apis {
        if let Some(versions) = api.served {
            let offered = api.offered.unwrap_or(versions);
            let kafka = Versions {
                first: api.versions.first.min(offered.first),
                ..api.versions
            };
            let note = if api.note.is_empty() {
                String::new()
            } else {
                format!("{} ", api.note)
            };
            writeln!(out, "| {} | {offered} | {kafka} | {note}|", api.name)?;
        }
    }
    writeln!(
        out,
        "\n| Millrace's own API | key | versions | what it does |\n|---|---|---|---|"
    )?;
    for api in extensions {
        writeln!(out, "| {} | {} | {} | {} |", api.name, api.key, api.versions, api.note)?;
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_committed_is_what_the_table_makes() {
        let rustfmt = Command::new("rustfmt").arg("--version").output();
        if !rustfmt.is_ok_and(|output| output.status.success()) {
            // The test harness would capture `eprintln!`.
            let line = b"SKIPPED what_is_committed_is_what_the_table_makes: needs rustfmt\n";
            std::io::stderr().write_all(line).expect("it is open");
            return;
        }
        let made = make(&root()).expect("the table is sound");
        let outdated = outdated(&root(), &made).expect("files can be read");
        assert!(
            outdated.is_empty(),
            "run `cargo run -p millrace-protocol`: {outdated:?}"
        );
    }
}
