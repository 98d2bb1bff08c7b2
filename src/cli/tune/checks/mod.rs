//! Decides what of a host makes a broker slower: [`examine`] takes facts and returns findings,
//! without I/O.

mod cores;
mod devices;
mod folder;
mod process;

use super::{facts::Facts, finding::Finding};

/// Runs all checks. What a host does not have is not checked.
pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let mut found = devices::examine(facts);
    found.extend(cores::examine(facts));
    found.extend(process::examine(facts));
    found.extend(folder::examine(&facts.folder));
    found.extend(facts.journal_folder.iter().flat_map(folder::examine_journal));
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tune::{
        facts::{Cores, Disk, Interrupt, NetworkCard},
        finding::FindingState,
        tree::Value,
    };

    fn value(text: &str) -> Value {
        Value {
            path: "/proc/irq/7/smp_affinity_list".into(),
            text: text.into(),
        }
    }

    /// A host with eight cores and shards on all but the last.
    fn host() -> Facts {
        Facts {
            cores: Cores {
                allowed: (0..8).collect(),
                usable: 8,
                shards: (0..7).collect(),
                kernel: vec![7],
                ..Cores::default()
            },
            ..Facts::default()
        }
    }

    fn state(facts: &Facts, check: &str) -> FindingState {
        let found = examine(facts);
        let finding = found.iter().find(|finding| finding.check.check == check);
        finding.unwrap_or_else(|| panic!("{check} is checked")).state
    }

    fn interrupt(allowed: &str, core: usize, is_movable: bool) -> Interrupt {
        Interrupt {
            affinity: value(allowed),
            effective: vec![core],
            is_movable,
        }
    }

    fn with_interrupts(interrupts: Vec<Interrupt>) -> Facts {
        let card = NetworkCard {
            interrupts,
            ..NetworkCard::default()
        };
        Facts {
            network_cards: vec![card],
            ..host()
        }
    }

    #[test]
    fn interrupts_belong_on_the_core_without_a_shard() {
        for (interrupts, expected) in [
            (vec![interrupt("0-7", 7, true)], FindingState::AsWanted),
            (vec![interrupt("0-7", 2, true)], FindingState::Apply),
            // It was moved, and has not come since.
            (vec![interrupt("7", 2, true)], FindingState::AsWanted),
            (vec![interrupt("0-7", 2, false)], FindingState::ByHand),
            // The kernel gives each core a queue of its own.
            (
                (0..8).map(|core| interrupt(&core.to_string(), core, false)).collect(),
                FindingState::AsWanted,
            ),
        ] {
            let facts = with_interrupts(interrupts);
            assert_eq!(state(&facts, "network interrupts"), expected, "{facts:?}");
        }
    }

    #[test]
    fn one_core_does_not_take_the_interrupts_of_many_shards() {
        let mut facts = with_interrupts(vec![interrupt("0-39", 2, true)]);
        facts.cores.shards = (0..39).collect();
        facts.cores.kernel = vec![39];
        let found = examine(&facts);
        let remedy = found[0].remedy.as_deref().expect("a remedy");
        assert!(remedy.contains("--cores 37"), "{remedy}");
        facts.cores.kernel = Vec::new();
        assert_eq!(state(&facts, "network interrupts"), FindingState::AsWanted);
    }

    #[test]
    fn each_core_gets_a_send_queue() {
        let mut facts = host();
        facts.cores.shards.extend([32, 33]);
        facts.network_cards.push(NetworkCard {
            xps: vec![value("00"), value("00")],
            ..NetworkCard::default()
        });
        let found = examine(&facts);
        let masks: Vec<&str> = found[0].changes.iter().map(|change| &*change.to).collect();
        assert_eq!(masks, ["00000001,00000055", "00000002,000000aa"]);
    }

    #[test]
    fn a_scheduler_that_the_disk_does_not_offer_is_not_asked_for() {
        let with = |scheduler| Facts {
            disks: vec![Disk {
                scheduler: Some(value(scheduler)),
                ..Disk::default()
            }],
            ..host()
        };
        assert_eq!(
            state(&with("none [mq-deadline] kyber"), "I/O scheduler"),
            FindingState::Apply
        );
        assert_eq!(
            state(&with("[none] mq-deadline"), "I/O scheduler"),
            FindingState::AsWanted
        );
        assert_eq!(state(&with("noop [cfq]"), "I/O scheduler"), FindingState::AsWanted);
    }

    #[test]
    fn a_queue_that_the_disk_keeps_short_is_reported_and_not_changed() {
        let with = |requests| Facts {
            disks: vec![Disk {
                nr_requests: Some(value(requests)),
                ..Disk::default()
            }],
            ..host()
        };
        assert_eq!(state(&with("64"), "requests in the queue"), FindingState::AsWanted);
        assert_eq!(state(&with("32"), "requests in the queue"), FindingState::Hardware);
        assert!(examine(&with("32")).iter().all(|finding| finding.changes.is_empty()));
    }

    #[test]
    fn a_cache_is_reported_and_never_changed() {
        let with = |has_fua| Facts {
            disks: vec![Disk {
                write_cache: Some(value("write back")),
                has_fua,
                ..Disk::default()
            }],
            ..host()
        };
        assert_eq!(state(&with(true), "write cache"), FindingState::AsWanted);
        assert_eq!(state(&with(false), "write cache"), FindingState::Hardware);
        assert!(examine(&with(false)).iter().all(|finding| finding.changes.is_empty()));
    }

    #[test]
    fn isolated_cores_are_for_the_shards_unless_others_are_listed() {
        for (shards, are_listed, expected) in [
            (0..3, false, FindingState::ByHand),
            (3..6, false, FindingState::ByHand),
            (3..6, true, FindingState::ByHand),
            (0..3, true, FindingState::AsWanted),
            (4..6, false, FindingState::AsWanted),
            (1..8, false, FindingState::AsWanted),
        ] {
            let mut facts = host();
            facts.cores.isolated = (4..8).collect();
            (facts.cores.shards, facts.cores.are_listed) = (shards.collect(), are_listed);
            assert_eq!(state(&facts, "isolated cores"), expected, "{:?}", facts.cores);
        }
    }

    #[test]
    fn a_quota_and_other_guests_stop_shards() {
        let with = |quota, steal_percent| Facts {
            quota,
            steal_percent: Some(steal_percent),
            ..host()
        };
        assert_eq!(state(&with(Some(2.5), 0.0), "CPU quota"), FindingState::ByHand);
        assert_eq!(state(&with(Some(8.0), 0.0), "CPU quota"), FindingState::AsWanted);
        assert_eq!(state(&with(None, 0.9), "steal time"), FindingState::AsWanted);
        assert_eq!(state(&with(None, 7.5), "steal time"), FindingState::ByHand);
    }

    #[test]
    fn other_programs_belong_on_the_cores_without_a_shard() {
        let with = |percent| Facts {
            waiting_percent: Some(percent),
            ..host()
        };
        assert_eq!(state(&with(4.0), "other programs"), FindingState::AsWanted);
        assert_eq!(state(&with(40.0), "other programs"), FindingState::ByHand);
        let found = examine(&with(40.0));
        let remedies: Vec<&str> = found.iter().filter_map(|finding| finding.remedy.as_deref()).collect();
        assert!(remedies.iter().any(|r| r.contains("AllowedCPUs=7 ")), "{remedies:?}");
    }

    #[test]
    fn the_smaller_of_the_socket_buffers_counts() {
        let with = |receive, send| Facts {
            socket_buffers: vec![value(receive), value(send)],
            ..host()
        };
        assert_eq!(
            state(&with("4194304", "8388608"), "socket buffers"),
            FindingState::AsWanted
        );
        assert_eq!(state(&with("4194304", "212992"), "socket buffers"), FindingState::Apply);
    }

    #[test]
    fn swappiness_matters_only_with_swap() {
        let with = |has_swap| Facts {
            has_swap,
            swappiness: Some(value("60")),
            ..host()
        };
        assert_eq!(state(&with(true), "swappiness"), FindingState::Apply);
        assert_eq!(state(&with(false), "swappiness"), FindingState::AsWanted);
    }
}
