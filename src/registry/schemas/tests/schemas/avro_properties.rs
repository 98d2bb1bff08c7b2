//! Verdicts on random Avro schemas, judged by a model that reads values and says what they mean.

use fastrand::Rng;
use serde_json::{Value, json};

use crate::{
    json_schema::verdict,
    registry::{Registry, body},
    seeds::seeds,
};

/// A primitive or fixed type, and its logical type.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Leaf {
    base: &'static str,
    logical: &'static str,
    precision: u32,
    scale: u32,
}

const LOGICAL_TYPES: [(&str, &[&str]); 7] = [
    ("null", &[""]),
    ("int", &["", "date", "time-millis"]),
    (
        "long",
        &[
            "",
            "time-micros",
            "timestamp-millis",
            "timestamp-micros",
            "timestamp-nanos",
            "local-timestamp-millis",
        ],
    ),
    ("double", &[""]),
    ("string", &["", "uuid"]),
    ("bytes", &["", "decimal", "decimal", "big-decimal"]),
    ("fixed", &["", "decimal", "decimal", "uuid"]),
];

#[derive(Clone, PartialEq, Debug)]
enum Kind {
    Leaf(Leaf),
    /// No two branches have the same base.
    Union(Vec<Leaf>),
    Array(Box<Kind>),
    Record(Vec<Field>),
}

#[derive(Clone, PartialEq, Debug)]
struct Field {
    name: &'static str,
    kind: Kind,
}

fn leaf(rng: &mut Rng, base: Option<&str>) -> Leaf {
    let of_base = LOGICAL_TYPES.into_iter().find(|(name, _)| Some(*name) == base);
    let (base, logical_types) = of_base.unwrap_or(LOGICAL_TYPES[rng.usize(..LOGICAL_TYPES.len())]);
    Leaf {
        base,
        logical: logical_types[rng.usize(..logical_types.len())],
        precision: rng.u32(3..6),
        scale: rng.u32(..2),
    }
}

fn kind(rng: &mut Rng, depth: u8) -> Kind {
    match rng.u8(..5) {
        0 if depth > 0 => Kind::Array(Box::new(kind(rng, depth - 1))),
        1 if depth > 0 => Kind::Record(
            ["a", "b"]
                .map(|name| Field {
                    name,
                    kind: kind(rng, depth - 1),
                })
                .into(),
        ),
        2 => {
            let mut branches = Vec::from_iter((0..3).map(|_| leaf(rng, None)));
            branches.sort_by_key(|branch| branch.base);
            branches.dedup_by_key(|branch| branch.base);
            rng.shuffle(&mut branches);
            Kind::Union(branches)
        }
        _ => Kind::Leaf(leaf(rng, None)),
    }
}

impl Leaf {
    /// Some tools put the numbers in quotes.
    fn schema(self, name: &str) -> Value {
        let mut schema = json!({ "type": self.base });
        if self.base == "fixed" {
            schema["name"] = format!("{name}_fixed").into();
            schema["size"] = 16.into();
        }
        if !self.logical.is_empty() {
            schema["logicalType"] = self.logical.into();
        }
        if self.logical == "decimal" {
            schema["precision"] = if self.precision == 3 {
                json!("3")
            } else {
                json!(self.precision)
            };
            schema["scale"] = self.scale.into();
        }
        schema
    }

    /// The largest number that the type's bytes can stand for. For a UUID or a `big-decimal`, only
    /// the smallest ones are well-formed.
    fn number_max(self) -> u64 {
        match (self.base, self.logical) {
            (_, "decimal") => 10_u64.pow(self.precision) - 1,
            (_, "time-millis") => 86_399_999,
            (_, "time-micros") => 86_399_999_999,
            ("string", "uuid") | (_, "big-decimal") => 9,
            ("int", _) => i32::MAX as u64,
            _ => i64::MAX as u64,
        }
    }

    /// What a program gets for the stored number: an amount, and its unit if it has one.
    fn meaning(self, number: u64) -> (String, Option<&'static str>) {
        match (self.base, self.logical) {
            (_, "decimal") => (format!("{number}e-{}", self.scale), None),
            ("bytes" | "fixed", "big-decimal" | "uuid") => (format!("{} {number}", self.logical), None),
            ("bytes" | "string" | "fixed", _) => (format!("bytes {number}"), None),
            (_, logical) => (number.to_string(), Some(logical).filter(|unit| !unit.is_empty())),
        }
    }

    fn promotes_to(self, read: Self) -> bool {
        matches!(
            (self.base, read.base),
            ("int", "long" | "double") | ("long", "double") | ("string", "bytes") | ("bytes", "string")
        )
    }

    /// Whether a value that this type has written keeps its meaning for `read`.
    fn is_kept(self, number: u64, read: Self) -> bool {
        let (written_amount, written_unit) = self.meaning(number);
        let (read_amount, read_unit) = read.meaning(number);
        let has_same_unit = written_unit
            .zip(read_unit)
            .is_none_or(|(written, read)| written == read);
        // Not all bytes are text.
        let fits = number <= read.number_max() && (self.base, read.base) != ("bytes", "string");
        fits && written_amount == read_amount && has_same_unit
    }
}

impl Kind {
    fn schema(&self, name: &str) -> Value {
        match self {
            Self::Leaf(leaf) => leaf.schema(name),
            Self::Union(branches) => branches.iter().map(|branch| branch.schema(name)).collect(),
            Self::Array(items) => json!({ "type": "array", "items": items.schema(&format!("{name}_item")) }),
            Self::Record(fields) => {
                let field = |field: &Field| json!({ "name": field.name, "type": field.kind.schema(&format!("{name}_{}", field.name)) });
                json!({ "type": "record", "name": name, "fields": Vec::from_iter(fields.iter().map(field)) })
            }
        }
    }

    fn leaves(&self) -> &[Leaf] {
        match self {
            Self::Leaf(leaf) => std::slice::from_ref(leaf),
            Self::Union(branches) => branches,
            _ => &[],
        }
    }

    fn change(&mut self, rng: &mut Rng) {
        match self {
            Self::Array(items) => items.change(rng),
            Self::Record(fields) if fields.len() > 1 && rng.u8(..4) == 0 => _ = fields.remove(0),
            Self::Record(fields) => fields.last_mut().expect("a field").kind.change(rng),
            Self::Leaf(own) if rng.u8(..3) > 0 => *own = leaf(rng, Some(own.base)),
            Self::Union(branches) if rng.bool() => branches[0] = leaf(rng, Some(branches[0].base)),
            _ if rng.u8(..3) == 0 => *self = Self::Leaf(leaf(rng, None)),
            _ => {
                let added = leaf(rng, None);
                let kept = self.leaves().iter().filter(|branch| branch.base != added.base);
                *self = Self::Union([added].into_iter().chain(kept.copied()).collect());
            }
        }
    }

    /// Whether the smallest and the largest value of each part is read with its meaning. A reader takes
    /// the branch of the same type, or else the first to which the value is promoted.
    fn is_read_by(&self, reader: &Self) -> bool {
        match (self, reader) {
            (Self::Array(written), Self::Array(read)) => written.is_read_by(read),
            (Self::Record(written), Self::Record(read)) => read.iter().all(|read| {
                let source = written.iter().find(|field| field.name == read.name);
                source.is_some_and(|source| source.kind.is_read_by(&read.kind))
            }),
            (Self::Array(_) | Self::Record(_), _) => false,
            _ => self.leaves().iter().all(|written| {
                let same = reader.leaves().iter().find(|read| read.base == written.base);
                let chosen = same.or_else(|| reader.leaves().iter().find(|read| written.promotes_to(**read)));
                chosen.is_some_and(|read| {
                    [1, written.number_max()]
                        .iter()
                        .all(|number| written.is_kept(*number, *read))
                })
            }),
        }
    }
}

#[test]
fn a_compatible_schema_reads_every_old_value_with_its_meaning() {
    const SEED_COUNT: u64 = 1_500;
    let mut compatible_count = 0;
    let mut incompatible_count = 0;
    for seed in seeds(SEED_COUNT) {
        let mut rng = Rng::with_seed(seed);
        let old = kind(&mut rng, 2);
        let mut new = old.clone();
        new.change(&mut rng);
        let [old_schema, new_schema] = [&old, &new].map(|kind| kind.schema("Order"));
        let mut registry = Registry::default();
        registry.register("t-value", &body("AVRO", &old_schema));
        assert_eq!(
            verdict(&mut registry, "t", &body("AVRO", &old_schema)),
            Ok(()),
            "seed {seed}: {old_schema}"
        );
        let verdict = verdict(&mut registry, "t", &body("AVRO", &new_schema));
        assert_eq!(
            verdict.is_ok(),
            old.is_read_by(&new),
            "seed {seed}: {verdict:?}\nold {old_schema}\nnew {new_schema}"
        );
        compatible_count += u64::from(verdict.is_ok() && old_schema != new_schema);
        incompatible_count += u64::from(verdict.is_err());
    }
    if seeds(SEED_COUNT).end - seeds(SEED_COUNT).start >= SEED_COUNT {
        assert!(
            compatible_count.min(incompatible_count) > SEED_COUNT / 5,
            "{compatible_count} {incompatible_count}"
        );
    }
}
