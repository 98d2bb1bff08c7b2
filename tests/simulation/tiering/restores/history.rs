//! Histories in which a cluster is lost amid faults, and a new one is restored amid faults. The job then goes on there,
//! and the new cluster may take the store over.

use std::rc::Rc;

use millrace_broker::tiering::restore::api::{Choice, Report};
use millrace_cluster::metadata::rows;

use super::{EVENTS, INPUTS, OUTPUT, Outcome, RETENTION, operator, places, site::Site, with_topics};
use crate::{node::TOPIC_NAME, plan::Plan, tally::Tally, tiering::settings};

/// Longest time with faults before the loss, and after the start of the restore, ms.
const FAULTS_MS: [u64; 2] = [6_000, 2_500];
/// Time for which points are kept, if they are, ms.
const RETENTION_MS: i64 = 2_000;

/// Whether the inputs are not tiered, like the topics in which Kafka Streams passes records between tasks.
fn backs_up_inputs(seed: u64) -> bool {
    seed.is_multiple_of(3)
}

/// The sizes and settings of a mixed history, without its clients and its damage.
fn plan(seed: u64) -> Plan {
    let plan = Plan {
        founding: Plan::new(seed).founding,
        plain_interval_ms: 0,
        keeps_unflushed: false,
        bad_disk: None,
        has_bit_rot: false,
        ..Plan::mixed(seed)
    };
    let keeps_points = seed % 4 >= 2;
    let plan = with_topics(plan, seed % 5 < 3).set(RETENTION, if keeps_points { RETENTION_MS } else { 0 });
    let backed_up = [("remote.storage.enable", "false"), ("remote.storage.backup", "true")];
    let inputs = [TOPIC_NAME, EVENTS.0].into_iter().filter(|_| backs_up_inputs(seed));
    plan.with(inputs.flat_map(|name| settings(name, &backed_up)).collect())
}

/// Runs the history of a seed.
///
/// # Errors
/// The check that failed.
pub(crate) fn run(seed: u64) -> Outcome<Tally> {
    let mut new = lose_cluster(plan(seed))?;
    let (wire, tally) = (Rc::clone(&new.stage.wire), Rc::clone(&new.cluster.plan.tally));
    let points = new.finish("the points are listed", async |clients| {
        operator::list(&clients.wire).await
    })??;
    let at = |time_ms| Choice {
        at_ms: Some(time_ms),
        ..Choice::default()
    };
    let checks = points.iter().map(|point| {
        let (choice, reads_all) = (at(point.time_ms), wire.one_in(4));
        new.spawn(async move |clients| operator::verify(&clients.wire, choice, reads_all).await)
    });
    let checks = Vec::from_iter(checks);
    new.until("all points are checked", |_| {
        checks.iter().all(|check| check.borrow().is_some())
    })?;
    checks.iter().filter_map(|check| check.take()).collect::<Outcome>()?;
    let choice = match seed.is_multiple_of(2) {
        true => at(points[wire.below(points.len() as u64) as usize].time_ms),
        false => Choice::default(),
    };
    let report = restore_amid_faults(&mut new, choice)?;
    // Only a kept point that is chosen by its time has what was deleted from a tiered topic before a group's first offset.
    let keeps_deleted = choice.at_ms.is_some() && new.audits[1].points.values().all(|point| point.is_kept);
    if !keeps_deleted && !backs_up_inputs(seed) {
        new.clients.ledger.borrow_mut().unprotected = INPUTS.into();
    }
    let version = check_restored(&mut new, &report)?;
    finish_job(&mut new, version)?;
    // A backup from a clock that was ahead looks like that of a cluster which still runs.
    if wire.one_in(2) && new.count("wrong clocks") == 0 {
        new.audits.truncate(1);
        new.finish("the store is taken over", async |clients| {
            operator::take_over(&clients.wire, true).await
        })??;
        new.step_for(1_500)?;
        new.check(version)?;
        new.add("take-overs", 1);
    }
    Ok(tally.take())
}

/// Runs the clients and the operator amid faults, until some time after the first point. Returns the new cluster.
fn lose_cluster(plan: Plan) -> Outcome<Site> {
    let mut old = Site::new(plan)?;
    let wire = Rc::clone(&old.stage.wire);
    old.clients.deletes_input.set(!wire.one_in(3));
    old.clients.start_all();
    old.until("there is a point", |site| !site.audits[0].points.is_empty())?;
    wire.spawn(operator::attend(Rc::clone(&old.clients)));
    old.step_for(wire.below(2_500) as i64)?;
    let ms = wire.below(FAULTS_MS[0]) as i64;
    old.strike_for(ms);
    old.step_for(ms)?;
    // The points that follow faults are the hard ones, and faults can prevent all points.
    if wire.one_in(2) {
        let points = old.count("points") + 1 + wire.below(3) as usize;
        old.until("points are taken again", |site| site.count("points") >= points)?;
        old.step_for(wire.below(500) as i64)?;
    }
    old.add("deletions audited", old.cluster.bucket.deleted.borrow().len());
    old.lose()
}

/// A restore is short, so it also gets a slow store that fails, and crashes while partitions have tails.
fn restore_amid_faults(new: &mut Site, choice: Choice) -> Outcome<Report> {
    let (wire, bucket) = (Rc::clone(&new.stage.wire), Rc::clone(&new.cluster.bucket));
    bucket.latency_ms.set(1 + wire.below(30));
    bucket.failure_percent.set(wire.below(4));
    let ms = wire.below(FAULTS_MS[1]) as i64 + 500;
    new.strike_for(ms);
    let result = new.spawn(async move |clients| operator::restore(&clients.wire, choice).await);
    let is_over = || result.borrow().is_some();
    let is_restoring = |site: &Site| site.now() % 4 == 0 && site.cluster.image().has_row(&rows::RESTORING);
    new.until("the restore begins", |site| is_over() || is_restoring(site))?;
    for _ in 0..wire.below(3) {
        new.step_for(wire.below(200) as i64)?;
        if !is_over() {
            let node = wire.any_node();
            new.stage.world.crash(node);
            new.step_for(wire.below(600) as i64)?;
            new.stage.world.start(node);
            new.add("crashes during a restore", 1);
        }
    }
    new.until("the restore ends", |_| is_over())?;
    new.heal()?;
    result.take().expect("it has ended")
}

/// Checks a restored cluster against the ledger and the report. Returns the version of its point.
pub(super) fn check_restored(new: &mut Site, report: &Report) -> Outcome<u64> {
    let point = report.origin.point.ok_or("the restore has no point")?;
    let checked = new.check(point.id.version);
    let (contents, transactions) = checked.map_err(|found| format!("after the restore of {point:?}, {found}"))?;
    for place @ (name, index) in places() {
        let topic = report.topics.iter().find(|topic| topic.name == name);
        let end = topic.ok_or_else(|| format!("the report lacks {name}"))?.partitions[index as usize].end_offset;
        let log = &contents.logs[&place];
        if log.end.0 < end || log.records.last().is_some_and(|last| last.offset.0 >= end) {
            return Err(format!("{place:?} is said to end at {end}, and is {log:?}"));
        }
        // Only the markers that end open transactions follow.
        new.add("open transactions aborted", (log.end.0 - end) as usize);
        new.add(
            "aborted records hidden",
            log.records.iter().filter(|found| found.is_aborted).count(),
        );
    }
    new.add("transactions restored", transactions);
    new.add("copies restored", contents.visible(OUTPUT).count());
    Ok(point.id.version)
}

/// Runs the job until it has read all inputs. Each then has one copy.
fn finish_job(new: &mut Site, version: u64) -> Outcome {
    new.stage.wire.spawn(Rc::clone(&new.clients).run_job());
    new.finish("the job reads all inputs", async |clients| {
        for place in INPUTS {
            let range = clients.range(clients.key(place).expect("it is restored")).await;
            while clients.offset(place).await.map(|offset| offset.unwrap_or(range.start)) < Some(range.end) {
                clients.wire.sleep(20).await;
            }
        }
    })?;
    new.close()?;
    let checked = new.check(version).map(drop);
    checked.map_err(|found| format!("after the job has gone on, {found}"))
}

#[test]
fn a_restore_of_all_records_is_found_to_have_a_transaction_in_part() {
    let find = |seed| {
        let mut new = lose_cluster(plan(seed))?;
        let choice = Choice {
            takes_all: true,
            ..Choice::default()
        };
        let report = new.finish("the restore ends", async move |clients| {
            operator::restore(&clients.wire, choice).await
        })??;
        check_restored(&mut new, &report)
    };
    let mut findings = (1..=8)
        .filter_map(|seed| find(seed).err())
        .inspect(|found| println!("{found}"));
    assert!(findings.any(|found| found.contains("a transaction is there in part")));
}
