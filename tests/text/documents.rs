//! What the documents say of the tree is true: paths and links lead somewhere, every source file
//! has a place in the map of ARCHITECTURE.md, and the glossary names types that exist. The commands
//! of README.md are run by `tests/clients/guides/test_readme.py`.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Longest line of prose, in characters.
const PROSE_COLUMNS: usize = 100;
/// Source folders of the crates that make up the program.
const PRODUCT: &[&str] = &[
    "engine/src",
    "engine/load/src",
    "engine/runtime/src",
    "net/src",
    "net/wire/src",
    "net/auth/certificates/src",
    "net/ring/src",
    "net/client/src",
    "net/records/src",
    "net/auth/scram/src",
    "net/auth/gssapi/src",
    "cluster/src",
    "src",
];

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the package is tests/text")
}

fn read(path: &Path) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// The entries of a folder, relative to the root.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join(folder)).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    entries
        .map(|entry| folder.join(entry.expect("an entry").file_name()))
        .collect()
}

/// Markdown files that people write, relative to the root.
fn documents() -> Vec<PathBuf> {
    let folders = [
        "",
        "docs/start",
        "docs/guides",
        "docs/reference",
        "docs/internals",
        "bench",
    ];
    let files = folders.iter().flat_map(|folder| entries(Path::new(folder)));
    files
        .filter(|file| file.extension().is_some_and(|e| e == "md"))
        .collect()
}

/// Rust files below these folders, relative to the root.
fn sources(folders: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = folders.iter().map(PathBuf::from).collect();
    while let Some(folder) = folders.pop() {
        let (inner, files): (Vec<_>, Vec<_>) = entries(&folder).into_iter().partition(|p| root().join(p).is_dir());
        folders.extend(inner);
        found.extend(
            files
                .into_iter()
                .filter(|file| file.extension().is_some_and(|e| e == "rs")),
        );
    }
    found
}

/// What stands between backticks in a line.
fn code_spans(line: &str) -> impl Iterator<Item = &str> {
    line.split('`').skip(1).step_by(2)
}

fn is_path(span: &str) -> bool {
    let is_plain = span.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
    let is_file = [".rs", ".md", ".py", ".sh"].iter().any(|end| span.ends_with(end));
    is_plain && !span.starts_with('.') && (is_file || span.ends_with('/'))
}

/// Paths that a text names. After `engine/src/lru.rs`, `slab.rs` in the same line means its
/// neighbour.
fn paths_in(text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut folder = PathBuf::new();
        for span in code_spans(line).filter(|span| is_path(span)) {
            let neighbour = folder.join(span);
            let path = if root().join(&neighbour).exists() {
                neighbour
            } else {
                PathBuf::from(span)
            };
            folder = path.parent().expect("a relative path").to_owned();
            found.push(path);
        }
    }
    found
}

#[test]
fn paths_in_documents_exist() {
    // What a broker makes in its data folder, and the placeholder for a file that is to be written.
    let others = ["removed/", "proptest-regressions/", "src/broker/kafka/handlers/NAME.rs"].map(PathBuf::from);
    for document in documents() {
        for path in paths_in(&read(&document)) {
            let exists = root().join(&path).exists() || others.contains(&path);
            assert!(
                exists,
                "{} names {}, which does not exist",
                document.display(),
                path.display()
            );
        }
    }
}

/// The targets of links. Brackets within a code span make none.
fn links_in(text: &str) -> impl Iterator<Item = &str> {
    let is_code = |at: usize| {
        let paragraph = text[..at].rsplit("\n\n").next().unwrap_or_default();
        paragraph.matches('`').count() % 2 == 1
    };
    let starts = text.match_indices("](").filter(move |(at, _)| !is_code(*at));
    starts.filter_map(|(at, start)| text[at + start.len()..].split(')').next())
}

#[test]
fn links_in_documents_lead_somewhere() {
    for document in documents() {
        let text = read(&document);
        for link in links_in(&text) {
            let (file, section) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let target = match file {
                "" => document.clone(),
                _ => document.parent().expect("a relative path").join(file),
            };
            let exists = root().join(&target).exists();
            assert!(exists, "{} links to {link}, which does not exist", document.display());
            let has_section = || read(&target).lines().any(|line| anchor(line) == section);
            assert!(
                section.is_empty() || has_section(),
                "{} links to {link}: no such heading",
                document.display()
            );
        }
    }
}

/// The anchor that a heading gets when Markdown is rendered; empty for other lines.
fn anchor(line: &str) -> String {
    let title = line
        .strip_prefix('#')
        .unwrap_or_default()
        .trim_start_matches('#')
        .trim();
    let kept = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_source_file_has_a_place_in_the_map() {
    let architecture = read(Path::new("ARCHITECTURE.md"));
    let map = architecture.split("\n## ").find(|section| section.starts_with("Map\n"));
    let named = paths_in(map.expect("a section Map"));
    for file in sources(PRODUCT) {
        let has_place = file.ancestors().any(|part| named.iter().any(|path| path == part));
        assert!(
            has_place,
            "the map of ARCHITECTURE.md has no row for {}",
            file.display()
        );
    }
}

/// Whether a code span names a type, a function or a field: `Budget`, `Change::elect`,
/// `commit_loop`.
fn is_identifier(span: &str) -> bool {
    let is_plain = span.chars().all(|c| c.is_ascii_alphanumeric() || "_:".contains(c));
    is_plain && (span.contains('_') || span.contains("::") || span.starts_with(char::is_uppercase))
}

#[test]
fn identifiers_in_documents_are_in_the_code() {
    let sources = sources(&[PRODUCT, &["bench/src"]].concat());
    let code: String = sources.iter().map(|file| read(file)).collect();
    let documents = [
        "ARCHITECTURE.md",
        "docs/internals/glossary.md",
        "docs/reference/limits.md",
        "docs/start/known-limits.md",
    ];
    for document in documents.map(Path::new) {
        for span in read(document).lines().flat_map(code_spans).filter(|s| is_identifier(s)) {
            let name = span.rsplit("::").next().expect("a last part");
            assert!(
                code.contains(name),
                "{} names {span}, which is not in the code",
                document.display()
            );
        }
    }
}

#[test]
fn comments_refer_to_entries_of_documents_that_exist() {
    let documents = [
        "kernel-notes.md",
        "docs/guides/host-settings.md",
        "docs/reference/performance.md",
        "bench/README.md",
    ];
    for document in documents {
        let anchors: Vec<String> = read(Path::new(document)).lines().map(anchor).collect();
        let link = format!("{document}#");
        for file in sources(&["engine", "net", "cluster", "src", "bench/src"]) {
            for reference in read(&file).split(link.as_str()).skip(1) {
                let end = reference.find(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c));
                let entry = &reference[..end.unwrap_or(reference.len())];
                assert!(
                    anchors.iter().any(|anchor| anchor == entry),
                    "{} refers to {link}{entry}: no such entry",
                    file.display()
                );
            }
        }
    }
}

#[test]
fn prose_is_wrapped() {
    for document in documents() {
        for line in read(&document).lines().filter(|line| !line.starts_with('|')) {
            let columns = line.chars().count();
            assert!(
                columns <= PROSE_COLUMNS,
                "{}: {columns} columns: {line}",
                document.display()
            );
        }
    }
}
