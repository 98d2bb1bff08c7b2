//! The text of the values in rows.

use std::fmt;

use millrace_engine::{LeaderEpoch, Offset, log::epoch_cache::EpochStart};

use super::{
    facts::Facts,
    tier::{Catalog, ObjectId, Part, Role},
};

impl Facts {
    pub(super) fn parse(text: &str) -> Option<Self> {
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

const ROLES: [(Role, &str); 4] = [
    (Role::Off, "off"),
    (Role::Tier, "tier"),
    (Role::Backup, "backup"),
    (Role::Refill, "refill"),
];

impl Catalog {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let (role, head) = lines.next()?.split_once(' ')?;
        let [generation, start, released, end] = numbers(head)?;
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
            Some(Part {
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
                uploaded_ms: uploaded,
            })
        };
        Some(Self {
            generation: generation.try_into().ok()?,
            role: ROLES.iter().find(|(_, name)| *name == role)?.0,
            start: Offset(start),
            released: Offset(released),
            end: Offset(end),
            epochs: lines.next()?.split_whitespace().map(epoch).collect::<Option<_>>()?,
            parts: lines.map(part).collect::<Option<_>>()?,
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
        let (_, role) = ROLES.iter().find(|(role, _)| *role == self.role).ok_or(fmt::Error)?;
        let (generation, start, released, end) = (self.generation, self.start, self.released, self.end);
        writeln!(f, "{role} {generation} {start} {released} {end}")?;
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
            writeln!(f, "{} {}", part.max_timestamp, part.uploaded_ms)?;
        }
        Ok(())
    }
}
