//! The value of `shard.cpus`: a list of CPUs as `taskset -c` takes it.

use std::str::FromStr;

use rustix::thread::CpuSet;
use thiserror::Error;

use super::value::{Unit, Value};

/// The setting's name.
pub const SHARD_CPUS: &str = "shard.cpus";

/// Distinct CPU numbers in the order given, each below [`CpuSet::MAX_CPU`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CpuList(pub Vec<usize>);

/// Why a text is not a list of CPUs.
#[derive(Debug, Error)]
pub enum CpuListError {
    #[error("{part:?} is not a CPU or a range of CPUs: write a list such as 2-5,8, or 0-14:2 for every second CPU")]
    Syntax { part: String },
    #[error("the range {part} is descending: put the lower CPU first")]
    Descending { part: String },
    #[error("CPU {cpu} does not exist: the highest number that a broker can use is {}", CpuSet::MAX_CPU - 1)]
    TooHigh { cpu: usize },
    #[error("CPU {cpu} is listed twice, but each shard needs a CPU of its own")]
    Repeated { cpu: usize },
}

impl FromStr for CpuList {
    type Err = CpuListError;

    fn from_str(text: &str) -> Result<Self, CpuListError> {
        let without_spaces_around =
            |sign: &str, text: &str| text.split(sign).map(str::trim).collect::<Vec<_>>().join(sign);
        let text = without_spaces_around(":", &without_spaces_around("-", text));
        let mut cpus = Vec::new();
        // The remaining spaces separate, as in systemd's CPUAffinity=.
        for part in text.split(',').flat_map(str::split_whitespace) {
            for cpu in range(part)? {
                if cpus.contains(&cpu) {
                    return Err(CpuListError::Repeated { cpu });
                }
                cpus.push(cpu);
            }
        }
        match cpus.is_empty() && !text.is_empty() {
            true => Err(CpuListError::Syntax { part: text }),
            false => Ok(Self(cpus)),
        }
    }
}

/// Reads `CPU`, `FIRST-LAST` or `FIRST-LAST:STRIDE`.
fn range(part: &str) -> Result<impl Iterator<Item = usize>, CpuListError> {
    let (first, rest) = part.split_once('-').unwrap_or((part, part));
    let (last, stride) = rest.split_once(':').unwrap_or((rest, "1"));
    match [first, last, stride].map(str::parse::<usize>) {
        [Ok(first), Ok(last), Ok(1..)] if first > last => Err(CpuListError::Descending { part: part.into() }),
        [Ok(_), Ok(cpu), Ok(1..)] if cpu >= CpuSet::MAX_CPU => Err(CpuListError::TooHigh { cpu }),
        [Ok(first), Ok(last), Ok(stride @ 1..)] => Ok((first..=last).step_by(stride)),
        _ => Err(CpuListError::Syntax { part: part.into() }),
    }
}

impl Value for CpuList {
    fn read(text: &str, _: Option<Unit>) -> Option<Self> {
        text.parse().ok()
    }
}

/// Checks a value of `shard.cpus`, and returns it trimmed.
pub(super) fn check(value: &str) -> Result<String, String> {
    match value.parse::<CpuList>() {
        Ok(_) => Ok(value.trim().to_owned()),
        Err(error) => Err(format!("Invalid value {value} for configuration {SHARD_CPUS}: {error}")),
    }
}

/// Adds to the `error` about a value of `cores` where it belongs, if the value is a list of CPUs.
pub(super) fn suggest(error: String, value: &str) -> String {
    match value.parse::<CpuList>() {
        Ok(CpuList(cpus)) if !cpus.is_empty() => format!(
            "{error}. `cores` is the number of shards: to list their CPUs, set {SHARD_CPUS}={}",
            value.trim()
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_those_of_taskset_and_systemd() {
        for (text, expected) in [
            ("", &[][..]),
            ("3", &[3]),
            ("8,2-4", &[8, 2, 3, 4]),
            ("0-7:3,1023", &[0, 3, 6, 1023]),
            (" 2 - 6 : 2 ,\t9,\r\n", &[2, 4, 6, 9]),
            ("1 2 4-5", &[1, 2, 4, 5]),
        ] {
            assert_eq!(text.parse::<CpuList>().expect(text).0, expected, "{text}");
        }
    }

    #[test]
    fn nothing_in_a_list_is_skipped() {
        for (text, expected) in [
            ("1,x", "\"x\" is not a CPU"),
            ("0xf0", "\"0xf0\" is not a CPU"),
            ("-1", "\"-1\" is not a CPU"),
            ("4-", "\"4-\" is not a CPU"),
            ("1-2-3", "\"1-2-3\" is not a CPU"),
            ("4:2", "\"4:2\" is not a CPU"),
            ("0-4:0", "\"0-4:0\" is not a CPU"),
            (",", "\",\" is not a CPU"),
            ("5-2", "5-2 is descending"),
            ("0-99999999999", "CPU 99999999999 does not exist"),
            ("0-3,2", "CPU 2 is listed twice"),
        ] {
            let error = check(text).expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }
}
