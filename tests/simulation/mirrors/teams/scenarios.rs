//! Scripts of stages that meet other commands, and a wrong clock.

use std::rc::Rc;

use millrace_cluster::{
    controller::topics,
    metadata::{link::Phase, rows},
};

use super::{Company, SourceKind, founding, late};
use crate::{
    mirrors::{
        scenarios::pass,
        sites::{self, Sites, key_in},
    },
    plan::Plan,
};

const SHOP: usize = 0;
const OPS: usize = 2;

fn company(kind: SourceKind) -> Result<Company, String> {
    let source = Plan {
        founding: founding(),
        ..Plan::new(1)
    };
    let mut company = Company::new(source, Plan::new(1_001), kind)?;
    company.sites.step_for(1_000)?;
    Ok(company)
}

/// Begins a command, and calls it off once the source has frozen `topic`.
fn interrupt(company: &mut Company, command: serde_json::Value, topic: &str) -> Result<(), String> {
    let sites = &mut company.sites;
    let pending = sites.begin(command);
    sites.step_until("the source is frozen", |sites| Company::is_frozen(sites, topic))?;
    sites.set_cut(true);
    sites.give_up(&pending)?;
    sites.set_cut(false);
    sites.step_for(200)?;
    sites.run(sites::resume()).map(drop)
}

#[test]
fn freezes_and_thaws_that_come_late_change_nothing() {
    let script = || {
        let mut company = company(SourceKind::Millrace)?;
        interrupt(&mut company, sites::promote(), "orders")?;
        company.promote_stages(&[SHOP])?;
        let stage = company.crews[OPS].team.stage();
        interrupt(&mut company, stage, "logs")?;
        let (wire, thaws) = (Rc::clone(&company.sites.source.wire), late::sent("thaw"));
        assert_eq!(thaws.len(), 2);
        for command in [thaws.clone(), late::sent("freeze")].concat() {
            let again = async move |wire: &_| late::send(wire, 0, &command).await;
            company.sites.finish("a command comes again", &wire, again)?;
            let frozen = ["orders", "logs"].map(|topic| Company::is_frozen(&company.sites, topic));
            assert_eq!(frozen, [true, false]);
        }
        company.promote_stages(&[OPS])?;
        for command in thaws {
            let again = async move |wire: &_| late::send(wire, 1, &command).await;
            assert_eq!(company.sites.finish("a thaw comes again", &wire, again)?, Some(false));
        }
        company.check()
    };
    pass(script());
}

#[test]
fn a_stage_that_waits_for_its_producers_holds_no_other_stage_up() {
    let script = || {
        let mut company = company(SourceKind::Foreign)?;
        company.prepare(&[SHOP])?;
        let [stage, mut held_up] = [SHOP, OPS].map(|index| company.crews[index].team.stage());
        held_up["quiet_ms"] = 60_000.into();
        let phase = |sites: &Sites| Some(sites.copy.wire.cluster.image().row(&rows::LINK.at("move"))?.phase);
        let sites = &mut company.sites;
        sites.begin(stage);
        sites.step_until("the mirror is sealed", |sites| phase(sites) != Some(Phase::Copying))?;
        let waiting = sites.begin(held_up);
        sites.step_until("the seal ends", |sites| phase(sites) == Some(Phase::Copying))?;
        let moved = sites.copy.wire.cluster.image().row_keys(&rows::MOVED.of("move"));
        assert_eq!(moved, ["orders", "payments"]);
        sites.step_until("the other stage goes on", |_| {
            waiting.progress.borrow().contains("logs-0")
        })?;
        company.promote_stages(&[SHOP])?;
        company.check()
    };
    pass(script());
}

#[test]
fn a_stage_does_not_succeed_without_a_copy_that_is_deleted_meanwhile() {
    let script = || {
        let mut company = company(SourceKind::Millrace)?;
        let (sites, stage) = (&mut company.sites, company.crews[SHOP].team.stage());
        let cluster = Rc::clone(&sites.copy.wire.cluster);
        let (pending, deleted) = (sites.begin(stage), key_in(&cluster, ("payments", 0)).ok_or("no copy")?);
        // The attempt has checked its topics when it asks for the right to freeze.
        sites.step_until("the attempt runs", |_| late::has_probed())?;
        let member = cluster.serving(0).ok_or("the node is down")?;
        sites.copy.world.admin.apply(&member, topics::delete(deleted.topic));
        let refusal = sites.outcome(&pending)?.expect_err("a topic is missing");
        assert!(refusal.contains("has no topic payments"), "{refusal}");
        assert!(cluster.image().row_keys(&rows::MOVED.of("move")).is_empty());
        Ok(())
    };
    pass(script());
}

#[test]
fn a_rewind_outlasts_a_switch_back_though_the_coordinators_clock_is_ahead() {
    let script = || {
        let mut company = company(SourceKind::Millrace)?;
        // These two lead the partitions of the groups' topic.
        (0..2).for_each(|node| company.sites.source.world.host(node).set_wall_clock_error(600_000));
        company.sites.step_for(1_000)?;
        company.prepare(&[0, 1, 2, 3])?;
        let switch = company.sites.run(sites::promote())?;
        let (old, new) = (&company.sites.source.wire, &company.sites.copy.wire);
        let (old, new) = (Rc::clone(old), Rc::clone(new));
        for index in 0..company.crews.len() {
            company.crews[index]
                .team
                .note_move(new.cluster.plan.cluster_id, &switch)?;
            company.rewind(index, &new)?;
        }
        // `Company::swap` would set the clocks right.
        company.sites.swap();
        let mut command = sites::reverse();
        command["name"] = "move".into();
        let on_third_node = async move |wire: &_| while late::send(wire, 2, &command).await != Some(true) {};
        company.sites.finish("the mirror is reversed", &old, on_third_node)?;
        company.sites.run(sites::promote())?;
        (0..company.crews.len()).try_for_each(|index| company.check_offsets(index))
    };
    pass(script());
}
