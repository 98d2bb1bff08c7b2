//! The size that `--memory` gives, in the spellings of Millrace and of the JVM.

use std::{fmt, str::FromStr};

/// Bytes of memory for one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory(pub u64);

impl Memory {
    /// The size as `-Xmx` takes it, rounded down to whole KiB.
    pub(crate) fn heap(self) -> String {
        let (count, unit) = self.whole_units().unwrap_or((self.0 >> 10, 'K'));
        format!("{count}{}", unit.to_ascii_lowercase())
    }

    /// The size in the largest unit that divides it, with the first letter of that unit.
    fn whole_units(self) -> Option<(u64, char)> {
        let mut units = [(30, 'G'), (20, 'M'), (10, 'K')].into_iter();
        let (bits, unit) = units.find(|(bits, _)| self.0.is_multiple_of(1 << bits))?;
        Some((self.0 >> bits, unit))
    }
}

/// Reads a size as the broker does: all units are powers of 1,024.
impl FromStr for Memory {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = parse_size::Config::new().with_binary().parse_size(text);
        bytes
            .map(Self)
            .map_err(|_| "expected a size such as 256MiB, 256m or 1GiB")
    }
}

/// The size as `millrace serve --memory` takes it.
impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.whole_units() {
            Some((count, unit)) => write!(f, "{count}{unit}iB"),
            None => write!(f, "{}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_suits_both_brokers() {
        for (given, millrace, heap) in [
            ("256MiB", "256MiB", "256m"),
            ("256m", "256MiB", "256m"),
            ("256 MB", "256MiB", "256m"),
            ("268435456", "256MiB", "256m"),
            ("1g", "1GiB", "1g"),
            ("1.5GiB", "1536MiB", "1536m"),
            ("1000000000", "1000000000", "976562k"),
        ] {
            let memory: Memory = given.parse().expect(given);
            assert_eq!((&*memory.to_string(), &*memory.heap()), (millrace, heap));
        }
        for wrong in ["", "much", "-1g", "256MiBs"] {
            assert!(wrong.parse::<Memory>().is_err(), "{wrong}");
        }
    }
}
