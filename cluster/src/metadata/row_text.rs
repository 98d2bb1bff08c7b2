//! The codecs of `rows.rs`: the text of each type that is an owner, a key or a value there.

use std::fmt;

use millrace_engine::{LeaderEpoch, Offset, PartitionKey, log::epoch_cache::EpochStart};
use uuid::Uuid;

use super::{
    delegation_token::DelegationToken,
    facts::Facts,
    held_name::HeldName,
    link::{Link, Missing, Moved},
    load::NodeLoad,
    mirror::WriteGuard,
    node_id::NodeId,
    points::{DeletedTopic, Loan, PointId, StoredPoint, Tail},
    restore::{Access, Origin, RestoredTopic, TopicOrigin},
    rules::Rule,
    skip::Tip,
    tier::{Catalog, ObjectId, Role, TierPart},
};
use crate::access::{
    acl::{Acl, Operation, PatternType, Permission, ResourceType},
    quota::QuotaEntity,
};

/// A type with a stored form. Every value must read back as it was written.
pub trait Codec: Sized {
    /// The text begins with a topic's id. The rows of such an owner are removed with that topic.
    const BEGINS_WITH_TOPIC: bool = false;

    /// The stored text.
    fn write(&self) -> String;

    /// `None` if no value has this text.
    fn read(text: &str) -> Option<Self>;
}

/// The value of a flag, which is set while its row is present.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct True;

/// The value of a row that says that its key belongs to its owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Owned;

macro_rules! codecs {
    (@each [$($Type:ty),+] $value:ident, $write:expr, $text:ident, $read:expr) => {$(
        impl Codec for $Type {
            fn write(&self) -> String {
                let $value = self;
                $write
            }

            fn read($text: &str) -> Option<Self> {
                $read
            }
        }
    )+};
    ($($($Type:ty),+ => |$value:ident| $write:expr, |$text:ident| $read:expr;)+) => {$(
        codecs!(@each [$($Type),+] $value, $write, $text, $read);
    )+};
}

codecs! {
    () => |_nothing| String::new(), |text| text.is_empty().then_some(());
    bool, u32, u64, i64, usize, String => |value| value.to_string(), |text| text.parse().ok();
    NodeId, LeaderEpoch => |value| value.0.to_string(), |text| text.parse().ok().map(Self);
    DelegationToken, DeletedTopic, Link, Missing, Moved, Origin, QuotaEntity, RestoredTopic, Rule, TopicOrigin,
    Vec<i64>, Vec<u32>, Vec<(i32, i64)> =>
        |value| serde_json::to_string(value).expect("texts and numbers are JSON"),
        |text| serde_json::from_str(text).ok();
    Vec<String> => |ids| ids.join(","), |text| Some(text.split(',').map(str::to_owned).collect());
    Tip => |tip| format!("{} {}", tip.0, tip.1), |text| pair(text, ' ');
    Vec<(u64, u64)> =>
        |stamps| Vec::from_iter(stamps.iter().map(|(version, ms)| format!("{version}-{ms}"))).join(" "),
        |text| text.split_whitespace().map(|stamp| pair(stamp, '-')).collect();
    PointId =>
        |id| format!("{}-{}", id.version, id.time_ms),
        |text| pair(text, '-').map(|(version, time_ms)| Self { version, time_ms });
    StoredPoint =>
        |point| format!("{} {}", point.bytes, point.retention_ms),
        |text| pair(text, ' ').map(|(bytes, retention_ms)| Self { bytes, retention_ms });
    NodeLoad =>
        |load| format!("{} {}", load.free_percent, load.rate),
        |text| pair(text, ' ').map(|(free_percent, rate)| Self { free_percent, rate });
    Loan =>
        |loan| format!("{}@{}", loan.lender, loan.generation),
        |text| pair(text, '@').map(|(lender, generation)| Self { lender, generation });
    Vec<Loan> =>
        |all| Vec::from_iter(all.iter().map(Codec::write)).join(" "),
        |text| text.split_whitespace().map(Codec::read).collect();
}

fn pair<A: Codec, B: Codec>(text: &str, separator: char) -> Option<(A, B)> {
    let (first, second) = text.split_once(separator)?;
    Some((A::read(first)?, B::read(second)?))
}

macro_rules! words {
    ($($Type:ty {$($Value:path = $word:literal),+})+) => {codecs! {$(
        $Type =>
            |value| String::from(match value { $($Value => $word,)+ }),
            |text| match text { $($word => Some($Value),)+ _ => None };
    )+}};
}

words! {
    True { True = "true" }
    Owned { Owned = "owned" }
    WriteGuard { WriteGuard::Copy = "copy", WriteGuard::Frozen = "frozen" }
    Access { Access::Open = "open", Access::OpenWithoutAcl = "open.without.acl", Access::ByAcl = "by.acl" }
    Role { Role::Off = "off", Role::Tier = "tier", Role::Backup = "backup", Role::Refill = "refill" }
}

impl Codec for Uuid {
    const BEGINS_WITH_TOPIC: bool = true;

    fn write(&self) -> String {
        self.to_string()
    }

    fn read(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl Codec for PartitionKey {
    const BEGINS_WITH_TOPIC: bool = true;

    fn write(&self) -> String {
        format!("{}/{}", self.topic, self.partition)
    }

    fn read(text: &str) -> Option<Self> {
        pair(text, '/').map(|(topic, partition)| Self { topic, partition })
    }
}

impl Codec for Acl {
    fn write(&self) -> String {
        let codes = (
            self.resource.code(),
            self.pattern.code(),
            self.operation.code(),
            self.permission.code(),
        );
        serde_json::to_string(&(codes, &self.name, &self.principal, &self.host)).expect("texts and numbers are JSON")
    }

    fn read(text: &str) -> Option<Self> {
        let ((resource, pattern, operation, permission), name, principal, host) = serde_json::from_str(text).ok()?;
        Some(Self {
            resource: ResourceType::from_code(resource)?,
            pattern: PatternType::from_code(pattern)?,
            name,
            principal,
            host,
            operation: Operation::from_code(operation)?,
            permission: Permission::from_code(permission)?,
        })
    }
}

impl Codec for HeldName {
    fn write(&self) -> String {
        let mut words = vec![self.topic.write(), self.awaits_coordinators.write()];
        let set = |nodes: &Vec<NodeId>| Vec::from_iter(nodes.iter().map(Codec::write)).join(",");
        words.extend(self.candidate_sets.iter().map(set));
        words.join(" ")
    }

    fn read(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let set = |word: &str| word.split(',').map(NodeId::read).collect();
        Some(Self {
            topic: Uuid::read(words.next()?)?,
            awaits_coordinators: bool::read(words.next()?)?,
            candidate_sets: words.map(set).collect::<Option<_>>()?,
        })
    }
}

impl Codec for Facts {
    fn write(&self) -> String {
        self.to_string()
    }

    fn read(text: &str) -> Option<Self> {
        let mut facts = Self::default();
        for field in text.split_whitespace() {
            match field.split_once('=')? {
                ("log-start", offset) => facts.log_start = Offset(offset.parse().ok().filter(|n| *n >= 0)?),
                ("cleaned", offset) => facts.cleaned = Offset(offset.parse().ok().filter(|n| *n >= 0)?),
                ("unproven", epoch) => facts.unproven = Some(LeaderEpoch(epoch.parse().ok()?)),
                ("presumed", epoch) => facts.presumed = Some(LeaderEpoch(epoch.parse().ok()?)),
                ("waiting", epoch) => facts.waiting = Some(LeaderEpoch(epoch.parse().ok()?)),
                _ => return None,
            }
        }
        Some(facts)
    }
}

impl fmt::Display for Facts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log-start={}", self.log_start.0)?;
        if self.cleaned > Offset(0) {
            write!(f, " cleaned={}", self.cleaned.0)?;
        }
        for (name, epoch) in [
            ("unproven", self.unproven),
            ("presumed", self.presumed),
            ("waiting", self.waiting),
        ] {
            epoch.map_or(Ok(()), |epoch| write!(f, " {name}={}", epoch.0))?;
        }
        Ok(())
    }
}

impl Codec for Catalog {
    fn write(&self) -> String {
        self.to_string()
    }

    fn read(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let (role, head) = lines.next()?.split_once(' ')?;
        let with_ends = || numbers(&format!("{head} 0 0"));
        let [generation, start, released, end, transactional_end, cleaned_end] = numbers(head).or_else(with_ends)?;
        let epoch = |text: &str| {
            let (epoch, start) = text.split_once('@')?;
            let (epoch, start) = (LeaderEpoch(epoch.parse().ok()?), Offset(start.parse().ok()?));
            Some(EpochStart { epoch, start })
        };
        let part = |line: &str| {
            let [
                era,
                generation,
                random,
                listed,
                base,
                end,
                position,
                bytes,
                index,
                newest,
                uploaded,
            ] = numbers(line)?;
            Some(TierPart {
                id: ObjectId::new(
                    era.try_into().ok()?,
                    generation.try_into().ok()?,
                    random.cast_unsigned(),
                ),
                listed: listed.try_into().ok()?,
                base: Offset(base),
                end: Offset(end),
                position: position.try_into().ok()?,
                bytes: bytes.try_into().ok()?,
                index_bytes: index.try_into().ok()?,
                max_timestamp: newest,
                appended_ms: uploaded,
            })
        };
        Some(Self {
            generation: generation.try_into().ok()?,
            role: Role::read(role)?,
            start: Offset(start),
            released: Offset(released),
            end: Offset(end),
            transactional_end: Offset(transactional_end),
            cleaned_end: Offset(cleaned_end),
            epochs: lines.next()?.split_whitespace().map(epoch).collect::<Option<_>>()?,
            parts: lines.map(part).collect::<Option<_>>()?,
        })
    }
}

impl Codec for Tail {
    fn write(&self) -> String {
        format!("{} {}\n{}", self.end, self.skips_damage, self.objects)
    }

    fn read(text: &str) -> Option<Self> {
        let (head, objects) = text.split_once('\n')?;
        let (end, skips_damage) = pair(head, ' ')?;
        Some(Self {
            end: Offset(end),
            skips_damage,
            objects: Catalog::read(objects)?,
        })
    }
}

fn numbers<const N: usize>(line: &str) -> Option<[i64; N]> {
    let all: Option<Vec<i64>> = line.split(' ').map(|word| word.parse().ok()).collect();
    all?.try_into().ok()
}

/// The stored form: a line with the role and the offsets, one with the epochs, and one for each part.
impl fmt::Display for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = self.role.write();
        let (generation, start, released, end) = (self.generation, self.start, self.released, self.end);
        write!(f, "{role} {generation} {start} {released} {end}")?;
        match (self.transactional_end, self.cleaned_end) {
            (Offset(0), Offset(0)) => writeln!(f)?,
            (transactional_end, cleaned_end) => writeln!(f, " {transactional_end} {cleaned_end}")?,
        }
        let epochs: Vec<_> = self
            .epochs
            .iter()
            .map(|e| format!("{}@{}", e.epoch.0, e.start))
            .collect();
        writeln!(f, "{}", epochs.join(" "))?;
        for part in &self.parts {
            let id = part.id;
            write!(f, "{} {} {} ", id.era, id.generation, id.random.cast_signed())?;
            write!(f, "{} {} {} {} ", part.listed, part.base, part.end, part.position)?;
            write!(f, "{} {} ", part.bytes, part.index_bytes)?;
            writeln!(f, "{} {}", part.max_timestamp, part.appended_ms)?;
        }
        Ok(())
    }
}
