//! Writes the Rust of one API: its structures, and how they are read and written in each version.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write},
};

use crate::table::{Api, Field, Versions};

/// `TopicId` as Rust names a field or module.
pub(crate) fn snake(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let begins_word = letter.is_uppercase()
            && at > 0
            && (!letters[at - 1].is_uppercase() || letters.get(at + 1).is_some_and(|next| next.is_lowercase()));
        if begins_word {
            out.push('_');
        }
        out.extend(letter.to_lowercase());
    }
    if matches!(&out[..], "match" | "type") {
        format!("r#{out}")
    } else {
        out
    }
}

/// Fields of a structure, and the versions in which anything refers to it.
struct Structure<'a> {
    fields: &'a [Field],
    versions: Versions,
}

/// All structures of an API by their names, its two messages included.
struct Structures<'a> {
    by_name: BTreeMap<&'a str, Structure<'a>>,
    /// In the order of the table.
    order: Vec<&'a str>,
    /// Paths of the structures that other APIs define.
    borrowed: BTreeSet<String>,
}

impl<'a> Structures<'a> {
    fn of(api: &'a Api, request: &'a str, response: &'a str, served: Versions) -> Result<Self, String> {
        let mut all = Self {
            by_name: BTreeMap::new(),
            order: Vec::new(),
            borrowed: BTreeSet::new(),
        };
        all.add(request, &api.request, served)?;
        if api.response_of.is_none() {
            all.add(response, &api.response, served)?;
        }
        Ok(all)
    }

    fn add(&mut self, name: &'a str, fields: &'a [Field], versions: Versions) -> Result<(), String> {
        let known = self.by_name.entry(name).or_insert_with(|| {
            self.order.push(name);
            Structure { fields, versions }
        });
        if !fields.is_empty() && !std::ptr::eq(known.fields, fields) {
            return Err(format!("{name} is defined twice"));
        }
        known.versions.first = known.versions.first.min(versions.first);
        known.versions.last = known.versions.last.max(versions.last);
        for (field, versions) in fields_in(known.fields, versions) {
            if let Some(api) = &field.element_of {
                self.borrowed.insert(format!("{}::{}", snake(api), field.element));
            } else if field.is_structure() {
                self.add(&field.element, &field.fields, versions)?;
            }
        }
        Ok(())
    }
}

/// Fields that are in any of some versions, with those that they are in.
fn fields_in(fields: &[Field], versions: Versions) -> impl Iterator<Item = (&Field, Versions)> {
    fields.iter().filter_map(move |field| {
        let common = field.versions.map_or(Some(versions), |own| own.and(versions))?;
        Some((field, common))
    })
}

/// A test whether `version` is one of `these`, if not `all` are; and the opposite.
fn test(these: Versions, all: Versions) -> Option<[String; 2]> {
    let (first, last) = (these.first, these.last);
    match (first > all.first, last < all.last) {
        (false, false) => None,
        (true, false) => Some([format!("version >= {first}"), format!("version < {first}")]),
        (false, true) => Some([format!("version <= {last}"), format!("version > {last}")]),
        (true, true) => {
            let within = format!("({first}..={last}).contains(&version)");
            Some([within.clone(), format!("!{within}")])
        }
    }
}

/// Whether code contains anything that `test` made.
fn has_test(code: &str) -> bool {
    ["version >", "version <", "&version"]
        .iter()
        .any(|test| code.contains(test))
}

/// A field with what its Rust needs.
struct Emitted<'a> {
    field: &'a Field,
    name: String,
    /// Versions of its structure that have it.
    versions: Versions,
    /// Tests for them, if not all do.
    test: Option<[String; 2]>,
    /// A test for the versions in which it may be null, if those are only some.
    null_test: Option<String>,
    nullable: bool,
}

impl<'a> Emitted<'a> {
    fn of(field: &'a Field, versions: Versions, all: Versions) -> Self {
        let nullable = field.nullable.and_then(|n| n.and(versions));
        Self {
            field,
            name: snake(&field.name),
            versions,
            test: test(versions, all),
            null_test: nullable.and_then(|n| test(n, versions)).map(|[within, _]| within),
            nullable: nullable.is_some(),
        }
    }

    fn element(&self) -> &str {
        match &self.field.element[..] {
            "int8" => "i8",
            "int16" => "i16",
            "uint16" => "u16",
            "int32" => "i32",
            "int64" => "i64",
            "float64" => "f64",
            "uuid" => "Uuid",
            "string" => "ByteString",
            "bytes" | "records" => "Bytes",
            other => other,
        }
    }

    fn rust_type(&self) -> String {
        let mut out = self.element().to_owned();
        if self.field.is_array {
            out = format!("Vec<{out}>");
        }
        if self.nullable { format!("Option<{out}>") } else { out }
    }

    /// Its default, if `Default` has another.
    fn default(&self) -> Option<String> {
        let given = match self.field.default.as_deref() {
            Some("null") => return None,
            Some("2147483647") => "i32::MAX",
            Some("-2147483648") => "i32::MIN",
            Some("9223372036854775807") => "i64::MAX",
            Some(other) => other,
            None if self.nullable => return Some(format!("Some({}::new())", self.container())),
            None => return None,
        };
        Some(if self.nullable {
            format!("Some({given})")
        } else {
            given.to_owned()
        })
    }

    /// The type that knows whether it is empty.
    fn container(&self) -> &str {
        if self.field.is_array { "Vec" } else { self.element() }
    }

    /// Whether it has its default.
    fn is_default(&self) -> String {
        let name = &self.name;
        if self.nullable {
            return match self.field.default {
                Some(_) => format!("self.{name}.is_none()"),
                None => format!("self.{name}.as_ref().is_some_and({}::is_empty)", self.container()),
            };
        }
        match (self.default(), self.container()) {
            (Some(default), "bool") if default == "true" => format!("self.{name}"),
            (Some(default), _) => format!("self.{name} == {default}"),
            (None, "bool") => format!("!self.{name}"),
            (None, "Uuid") => format!("self.{name}.is_nil()"),
            (None, "Vec" | "ByteString" | "Bytes") => format!("self.{name}.is_empty()"),
            (None, _) if self.field.is_structure() => format!("self.{name} == {}::default()", self.element()),
            (None, _) => format!("self.{name} == 0"),
        }
    }

    fn is_set(&self) -> String {
        match self.is_default() {
            plain if plain.ends_with(".is_none()") => plain.replace(".is_none()", ".is_some()"),
            equal if equal.contains(" == ") => equal.replace(" == ", " != "),
            other => match other.strip_prefix('!') {
                Some(positive) => positive.to_owned(),
                None => format!("!{other}"),
            },
        }
    }

    /// What reads it, in the order of the structure.
    fn read(&self) -> String {
        let default = self.default().unwrap_or_else(|| "Default::default()".to_owned());
        if self.field.tag.is_some() {
            return default;
        }
        let read = match &self.null_test {
            Some(test) => format!("if {test} {{ r.read()? }} else {{ Some(r.read()?) }}"),
            None => "r.read()?".to_owned(),
        };
        match &self.test {
            Some([within, _]) => format!("if {within} {{ {read} }} else {{ {default} }}"),
            None => read,
        }
    }

    fn write(&self, out: &mut String) -> fmt::Result {
        let Self { name, field, .. } = self;
        let bare = name.trim_start_matches("r#");
        let absent = (!field.ignorable).then(|| format!("absent(\"{bare}\", {})?;", self.is_default()));
        if field.tag.is_some() {
            return match (&self.test, absent) {
                (Some([_, outside]), Some(absent)) => writeln!(out, "if {outside} {{ {absent} }}"),
                _ => Ok(()),
            };
        }
        let mut write = match (bare, self.element()) {
            ("error_code", "i16") => "w.error_code(self.error_code)?;".to_owned(),
            _ => format!("self.{name}.write(w)?;"),
        };
        if let Some(test) = &self.null_test {
            write = format!("not_null(\"{bare}\", {test} || self.{name}.is_some())?; {write}");
        }
        match (&self.test, absent) {
            (None, _) => writeln!(out, "{write}"),
            (Some([within, _]), None) => writeln!(out, "if {within} {{ {write} }}"),
            (Some([within, _]), Some(absent)) => writeln!(out, "if {within} {{ {write} }} else {{ {absent} }}"),
        }
    }
}

/// The module of an API that the file `table` defines, not formatted yet.
pub(crate) fn module(api: &Api, served: Versions, table: &str) -> Result<String, String> {
    let (request, response) = (format!("{}Request", api.name), format!("{}Response", api.name));
    let structures = Structures::of(api, &request, &response, served)?;
    let mut body = match &api.response_of {
        Some(other) => format!("\npub type {response} = super::{other}Response;\n"),
        None => String::new(),
    };
    let borrowed: String = structures.borrowed.iter().map(|path| format!(", {path}")).collect();
    for name in &structures.order {
        structure(&mut body, name, &structures.by_name[name]).map_err(|e| e.to_string())?;
    }
    let name = &api.name;
    let used = |names: &[&str]| -> String {
        let used = names.iter().filter(|n| body.contains(*n));
        used.map(|n| format!("{}, ", n.trim_end_matches('('))).collect()
    };
    let import = |path: &str, type_name: &str| {
        let is_used = body.split(|c: char| !c.is_alphanumeric()).any(|word| word == type_name);
        if is_used {
            format!("use {path}::{type_name};\n")
        } else {
            String::new()
        }
    };
    Ok(format!(
        "// @generated\n//! {name}, versions {served}. Made from `net/wire/generator/{table}`.\n\n{}{}{}\n\
         use super::{{ApiRequest{borrowed}}};\n\
         use crate::kafka::{{apis::Api, wire::{{ReadError, Reader, Wire, WriteError, Writer, {}}}}};\n\n\
         impl ApiRequest for {request} {{ const KEY: Api = Api::{name}; type Response = {response}; }}\n{body}",
        import("bytes", "Bytes"),
        import("bytestring", "ByteString"),
        import("uuid", "Uuid"),
        used(&["absent(", "not_null("]),
    ))
}

fn structure(out: &mut String, name: &str, structure: &Structure<'_>) -> fmt::Result {
    let all = structure.versions;
    let fields: Vec<Emitted<'_>> = fields_in(structure.fields, all)
        .map(|(field, versions)| Emitted::of(field, versions, all))
        .collect();
    let derives_default = fields.iter().all(|f| f.default().is_none());
    let default = if derives_default { ", Default" } else { "" };
    writeln!(
        out,
        "\n#[derive(Clone, Debug, PartialEq{default})]\npub struct {name} {{"
    )?;
    for field in &fields {
        if field.test.is_some() {
            let versions = match field.versions {
                v if v.last == all.last => format!("From version {}", v.first),
                v if v.first == all.first => format!("Up to version {}", v.last),
                v => format!("Versions {v}"),
            };
            writeln!(out, "/// {versions}.")?;
        }
        writeln!(out, "pub {}: {},", field.name, field.rust_type())?;
    }
    writeln!(out, "}}\n")?;
    if !derives_default {
        writeln!(out, "impl Default for {name} {{ fn default() -> Self {{ Self {{")?;
        for field in &fields {
            let default = field.default().unwrap_or_else(|| "Default::default()".to_owned());
            writeln!(out, "{}: {default},", field.name)?;
        }
        writeln!(out, "}} }} }}\n")?;
    }
    writeln!(out, "impl Wire for {name} {{")?;
    read(out, &fields)?;
    write(out, &fields)?;
    writeln!(out, "}}")
}

fn read(out: &mut String, fields: &[Emitted<'_>]) -> fmt::Result {
    writeln!(out, "fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {{")?;
    let mut literal = String::new();
    for field in fields {
        writeln!(literal, "{}: {},", field.name, field.read())?;
    }
    let mut tags = String::new();
    for field in fields {
        if let Some(tag) = field.field.tag {
            let guard = field
                .test
                .as_ref()
                .map_or(String::new(), |[within, _]| format!(" if {within}"));
            writeln!(tags, "{tag}{guard} => it.{} = r.read()?,", field.name)?;
        }
    }
    if has_test(&literal) || has_test(&tags) {
        writeln!(out, "let version = r.version();")?;
    }
    if tags.is_empty() {
        writeln!(out, "let it = Self {{ {literal} }};\nr.skip_tags()?;\nOk(it)\n}}\n")
    } else {
        writeln!(
            out,
            "let mut it = Self {{ {literal} }};\n\
             r.tags(|r, tag| {{ match tag {{ {tags} _ => {{}} }} Ok(()) }})?;\nOk(it)\n}}\n"
        )
    }
}

fn write(out: &mut String, fields: &[Emitted<'_>]) -> fmt::Result {
    writeln!(out, "fn write(&self, w: &mut Writer) -> Result<(), WriteError> {{")?;
    let mut body = String::new();
    for field in fields {
        field.write(&mut body)?;
    }
    let mut tagged: Vec<(u32, String)> = Vec::new();
    for field in fields {
        if let Some(tag) = field.field.tag {
            let is_set = match &field.test {
                Some([within, _]) => format!("{within} && {}", field.is_set()),
                None => field.is_set(),
            };
            tagged.push((tag, format!("({tag}, {is_set}, &self.{}),", field.name)));
        }
    }
    tagged.sort_unstable();
    let tagged: String = tagged.into_iter().map(|(_, entry)| entry).collect();
    if has_test(&body) || has_test(&tagged) {
        writeln!(out, "let version = w.version();")?;
    }
    writeln!(out, "{body}w.tags(&[{tagged}])\n}}")
}
