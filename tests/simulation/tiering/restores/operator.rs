//! The commands `backup`, `cluster restore` and `topic restore`, with their steps in the order of the real ones.

use std::{collections::BTreeSet, rc::Rc};

use millrace_broker::{
    commands::{self, Arguments},
    tiering::{
        commands::api::{Checked, Command as Backup, FoundTopic, PointId, Points, Search, Taken, TopicStep, Verified},
        restore::api::{Action, Choice, Command, Coordinated, Report, RestoreState, Waiting},
    },
};
use millrace_cluster::metadata::NodeId;
use serde::de::DeserializeOwned;

use super::{Outcome, clients::Clients};
use crate::wire::{To, Wire};

/// The cluster that is backed up.
const SOURCE: &str = "simulated";
/// Time after which a step without a response is sent again, ms.
const PATIENCE_MS: u64 = 3_000;
/// Pause before a step is repeated, ms.
const RETRY_MS: u64 = 30;

/// Sends a step once. `None` if it has to be repeated, which the operator also does after a fault of the store.
async fn ask<T: DeserializeOwned>(wire: &Wire, node: usize, command: &impl Arguments) -> Outcome<Option<T>> {
    let request = command.request();
    if let Some(response) = wire.request(To::Node(node).within(PATIENCE_MS), 0, &request).await {
        let outcome = commands::outcome(response);
        tracing::info!(at = wire.now(), node, step = ?request.arguments, ?outcome, "the operator has a response");
        match commands::result(outcome) {
            Ok(result) => return Ok(Some(result)),
            Err(failure) if failure.is_passing || failure.reason.contains("a simulated fault") => {}
            Err(failure) => return Err(format!("{:?} is refused: {}", request.arguments, failure.reason)),
        }
    }
    wire.cluster.count("steps repeated");
    wire.sleep(RETRY_MS).await;
    Ok(None)
}

/// Sends a step to any broker, until it succeeds or fails for good.
async fn step<T: DeserializeOwned>(wire: &Wire, command: &impl Arguments) -> Outcome<T> {
    loop {
        if let Some(result) = ask(wire, wire.any_node(), command).await? {
            return Ok(result);
        }
    }
}

/// Repeats a step until it waits for nothing.
async fn wait_for(wire: &Wire, command: &impl Arguments) -> Outcome {
    while step::<Waiting>(wire, command).await?.is_some() {
        wire.sleep(RETRY_MS).await;
    }
    Ok(())
}

fn check_sound(checked: &Checked) -> Outcome {
    match &checked.damage[..] {
        [] => Ok(()),
        damage => Err(format!("the check of the objects finds {damage:?}")),
    }
}

/// `backup now`.
pub(super) async fn back_up(clients: &Clients) -> Outcome<PointId> {
    let (wire, began_ms) = (&clients.wire, clients.wire.now());
    let version = step(wire, &Backup::Request).await?;
    loop {
        if let Some(Taken { id, left_out }) = step(wire, &Backup::Await { version }).await? {
            if left_out
                .iter()
                .any(|topic| super::places().any(|(name, _)| name == topic))
            {
                return Err(format!("{id:?} has not waited for {left_out:?}"));
            }
            clients.ledger.borrow_mut().backups.push((began_ms, id.version));
            wire.cluster.count("points on request");
            return Ok(id);
        }
        wire.sleep(RETRY_MS).await;
    }
}

/// `backup list`.
pub(super) async fn list(wire: &Wire) -> Outcome<Vec<PointId>> {
    let cluster_id = Some(SOURCE.into());
    let Points { points, notes, .. } = step(wire, &Backup::List { cluster_id }).await?;
    match &notes[..] {
        [] => Ok(points.iter().map(|point| point.id).collect()),
        notes => Err(format!("the list of points has the notes {notes:?}")),
    }
}

/// `backup verify`. Fails if anything is damaged.
pub(super) async fn verify(wire: &Wire, choice: Choice, reads_all: bool) -> Outcome {
    let mut from = None;
    loop {
        let command = Backup::Verify {
            cluster_id: Some(SOURCE.into()),
            choice,
            reads_all,
            from,
        };
        let Verified {
            point, notes, checked, ..
        } = step(wire, &command).await?;
        check_sound(&checked).map_err(|found| format!("at {point:?}, {found}"))?;
        if point.is_none() || !notes.is_empty() {
            return Err(format!("the check of {point:?} has the notes {notes:?}"));
        }
        from = checked.next;
        if from.is_none() {
            wire.cluster.count("points verified");
            return Ok(());
        }
    }
}

/// Takes and checks restore points now and then, in a cluster that has one.
pub(super) async fn attend(clients: Rc<Clients>) {
    let wire = &clients.wire;
    while !wire.is_closing.get() {
        let outcome = match wire.below(3) {
            0 => verify(wire, Choice::default(), wire.one_in(4)).await,
            _ => back_up(&clients).await.map(drop),
        };
        outcome.unwrap_or_else(|found| wire.cluster.violate(found));
        wire.sleep(wire.below(800)).await;
    }
}

fn restore_step(action: Action, choice: Choice) -> Command {
    let url = "file:///bucket".into();
    Command { url, action, choice }
}

/// Sends a step to every broker that clients are told of, until all have responded to one round.
async fn step_on_each<T: DeserializeOwned>(wire: &Wire, command: &Command) -> Outcome<Vec<T>> {
    loop {
        let (image, mut results) = (wire.cluster.image(), Vec::new());
        for node in (wire.cluster.nodes()).filter(|node| image.is_active(NodeId(*node as i32))) {
            results.push(ask(wire, node, command).await?);
        }
        match results.into_iter().collect::<Option<Vec<T>>>() {
            Some(all) if !all.is_empty() => return Ok(all),
            _ => wire.sleep(RETRY_MS).await,
        }
    }
}

/// The step of `cluster restore` that restores the metadata.
pub(super) async fn restore_metadata(wire: &Wire, choice: Choice, is_dry_run: bool) -> Outcome<Report> {
    let action = Action::Metadata {
        cluster_id: None,
        is_dry_run,
        is_without_authorizer: false,
    };
    step(wire, &restore_step(action, choice)).await
}

/// `cluster restore`.
pub(super) async fn restore(wire: &Wire, choice: Choice) -> Outcome<Report> {
    step_on_each::<()>(wire, &restore_step(Action::Check, choice)).await?;
    let planned = restore_metadata(wire, choice, true).await?;
    assert_eq!(planned.state, RestoreState::Planned);
    verify(wire, choice, false).await?;
    let report = restore_metadata(wire, choice, false).await?;
    assert_eq!(report.state, RestoreState::Restoring);
    let mut has_groups_left = report.origin.groups > 0;
    while has_groups_left {
        let all: Vec<Coordinated> = step_on_each(wire, &restore_step(Action::Groups, choice)).await?;
        let done = BTreeSet::from_iter(all.iter().flat_map(|broker| &broker.done));
        has_groups_left = all.iter().any(|broker| broker.partitions > done.len());
        wire.sleep(RETRY_MS).await;
    }
    wait_for(wire, &restore_step(Action::Finish, choice)).await?;
    Ok(report)
}

/// `cluster restore --take-over`, after a complete restore.
pub(super) async fn take_over(wire: &Wire, discards_later: bool) -> Outcome {
    let choice = Choice {
        discards_later,
        ..Choice::default()
    };
    wait_for(wire, &restore_step(Action::TakeOver, choice)).await
}

/// `topic restore`.
pub(super) async fn restore_topic(
    wire: &Wire,
    (name, new_name): (&str, &str),
    at_ms: Option<i64>,
) -> Outcome<FoundTopic> {
    let command = |step| Backup::Topic {
        name: name.into(),
        new_name: new_name.into(),
        step,
    };
    let mut before = None;
    let found = loop {
        match step(wire, &command(TopicStep::Find { at_ms, before })).await? {
            Search::Found(found) => break *found,
            Search::Before(id) => before = Some(id),
        }
    };
    let (point, mut from) = (found.origin.point.id, None);
    loop {
        let checked: Checked = step(wire, &command(TopicStep::Check { point, from })).await?;
        check_sound(&checked)?;
        from = checked.next;
        if from.is_none() {
            break;
        }
    }
    let create = TopicStep::Create {
        point,
        keeps_records: false,
        skips_damage: false,
    };
    step::<()>(wire, &command(create)).await?;
    wait_for(wire, &command(TopicStep::Wait)).await?;
    Ok(found)
}
