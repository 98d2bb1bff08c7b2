//! Has a broker check the objects of a backup, call after call, and shows the progress.

use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use millrace_broker::tiering::{
    commands::api::{Checked, Command, Cursor, Damage, Problems, Verified},
    restore::api::Choice,
};
use millrace_client::requests::{ClientError, terminal::escaped};

use super::steps::{AttemptFailure, CommandSession};

/// Damaged ranges that an error or a report names.
const NAMED_MAX: usize = 20;
/// Time between two lines of progress, for a log without a terminal.
const TELL_EVERY: Duration = Duration::from_mins(1);

/// Adds up the results of `call`, which begins at a cursor.
pub(super) fn check(
    session: &mut CommandSession,
    mut call: impl FnMut(&mut CommandSession, Option<Cursor>) -> Result<Checked, ClientError>,
) -> Result<Checked, ClientError> {
    let (mut all, mut told_at) = (Checked::default(), Instant::now());
    session.progress.describe("checking objects");
    loop {
        let mut found = call(session, all.next)?;
        all.damage.append(&mut found.damage);
        all = Checked {
            objects: all.objects + found.objects,
            bytes: all.bytes + found.bytes,
            damage: all.damage,
            ..found
        };
        if all.next.is_none() {
            return Ok(all);
        }
        let (done, partitions, bytes) = (all.partitions_done, all.partitions, HumanBytes(all.bytes));
        let progress = format!(
            "checked {done} of {partitions} partitions: {} objects, {bytes}",
            all.objects
        );
        session.progress.describe(&progress);
        if told_at.elapsed() >= TELL_EVERY {
            told_at = Instant::now();
            session.progress.tell(format_args!("millrace: {progress}"));
        }
    }
}

/// Checks what a restore of a cluster would take.
pub(super) fn verify(
    session: &mut CommandSession,
    cluster_id: Option<&str>,
    choice: Choice,
    reads_all: bool,
) -> Result<Verified, ClientError> {
    let mut first = None::<Verified>;
    let checked = check(session, |session, from| {
        let cluster_id = first
            .as_ref()
            .map(|first| &*first.cluster_id)
            .or(cluster_id)
            .map(Into::into);
        let mut verified: Verified = session.step(&Command::Verify {
            cluster_id,
            choice,
            reads_all,
            from,
        })?;
        let checked = std::mem::take(&mut verified.checked);
        first.get_or_insert(verified);
        Ok(checked)
    })?;
    let first = first.expect("a check makes a call");
    Ok(Verified { checked, ..first })
}

pub(super) fn damage_text(damage: &Damage) -> String {
    let (first, last) = (damage.start_offset, damage.end_offset - 1);
    let (topic, reason) = (escaped(&damage.topic), escaped(&damage.reason));
    format!("{topic}-{}, offsets {first} to {last}: {reason}", damage.partition)
}

/// Fails if objects are damaged, unless their records are given up. Returns notes on those.
pub(super) fn accept(damage: &[Damage], skips_damage: bool) -> Result<Vec<String>, ClientError> {
    let mut lines = Vec::from_iter(damage.iter().take(NAMED_MAX).map(damage_text));
    if damage.len() > NAMED_MAX {
        let more = damage.len() - NAMED_MAX;
        lines.push(format!("{more} more ranges, which `millrace backup verify` lists"));
    }
    match skips_damage || damage.is_empty() {
        true => Ok(lines.iter().map(|line| format!("Lost: {line}.")).collect()),
        false => Err(ClientError::Refused(format!(
            "the store lacks records of this restore. Put their objects back, choose another point with --at, or give \
             them up with --skip-damaged:\n{}",
            lines.join("\n")
        ))),
    }
}

/// Fails if a damaged object holds up a restored partition of a topic, or of any.
pub(super) fn check_refills(session: &mut CommandSession, topic: Option<&str>) -> Result<(), AttemptFailure> {
    // A broker that is down or of an older release is asked in vain, and the restore goes on.
    let all: Vec<Problems> = session.ask_each(&Command::Problems).unwrap_or_default();
    let mut refills = all.iter().flat_map(|problems| &problems.refills);
    match refills.find(|(of, _)| topic.is_none_or(|topic| topic == of)) {
        Some((_, cause)) => Err(AttemptFailure::Lasting(ClientError::Refused(format!(
            "cannot restore {}. Put the object back and repeat this command, or repeat it with --skip-damaged to give \
             its records up",
            escaped(cause)
        )))),
        None => Ok(()),
    }
}
