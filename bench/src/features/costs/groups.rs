//! Rows of committed offsets.

use std::{net::TcpStream, time::Instant};

use bytestring::ByteString;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::{
    DeleteGroupsRequest, FindCoordinatorRequest, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
    offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use super::{
    requests::{check, eventually, write_megabytes},
    site::Site,
};
use crate::{
    Outcome,
    features::{ms, unique_name},
    metrics,
};

/// Groups without members on a lone broker, which commit offsets of one topic.
struct Groups {
    stream: TcpStream,
    topic: ByteString,
    names: Vec<ByteString>,
}

impl Groups {
    /// Each has committed the offset 0 of all partitions.
    fn new(site: &mut Site, count: u32, partitions: u32) -> Outcome<Self> {
        site.start(1, &[])?;
        let mut groups = Self {
            topic: site.topic(partitions, 1, &[])?,
            stream: wire::connect(&site.address)?,
            names: (0..count).map(|_| unique_name()).collect(),
        };
        // This makes the broker create its topic of offsets.
        let find = FindCoordinatorRequest {
            key: groups.names[0].clone(),
            ..Default::default()
        };
        wire::call(&mut groups.stream, 2, &find)?;
        (0..groups.names.len()).try_for_each(|group| eventually(|| groups.commit(group, partitions, 0)))?;
        Ok(groups)
    }

    /// Commits an offset of the first partitions.
    fn commit(&mut self, group: usize, partitions: u32, committed_offset: i64) -> Outcome<()> {
        let partitions = (0..partitions.cast_signed()).map(|partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: self.names[group].clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: self.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let topics = wire::call(&mut self.stream, 8, &request)?.topics;
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|partition| check("the error of a commit", partition.error_code, 0))
    }

    fn delete(mut self) -> Outcome<()> {
        let request = DeleteGroupsRequest {
            groups_names: self.names,
        };
        let results = wire::call(&mut self.stream, 2, &request)?.results;
        (results.iter()).try_for_each(|result| check("the error of DeleteGroups", result.error_code, 0))
    }
}

const COMMITS: i64 = 1_000;

pub(super) fn commit_beside_groups(site: &mut Site, count: u32) -> Outcome<()> {
    let mut groups = Groups::new(site, count, 1)?;
    site.time(|_| (1..=COMMITS).try_for_each(|offset| groups.commit(0, 1, offset)))?;
    groups.delete()
}

pub(super) fn commit_beside_partitions(site: &mut Site, partitions: u32) -> Outcome<()> {
    let mut groups = Groups::new(site, 1, partitions)?;
    site.time(|_| (1..=COMMITS).try_for_each(|offset| groups.commit(0, 1, offset)))?;
    groups.delete()
}

pub(super) fn fetch_offsets(site: &mut Site, partitions: u32) -> Outcome<()> {
    let mut groups = Groups::new(site, 1, partitions)?;
    let request = OffsetFetchRequest {
        group_id: groups.names[0].clone(),
        topics: None,
        ..Default::default()
    };
    site.time(|_| {
        (0..100).try_for_each(|_| {
            let topics = wire::call(&mut groups.stream, 7, &request)?.topics;
            let offsets = topics.iter().map(|topic| topic.partitions.len()).sum();
            check("offsets", offsets, partitions as usize)
        })
    })?;
    groups.delete()
}

pub(super) fn list(site: &mut Site, count: u32) -> Outcome<()> {
    let mut groups = Groups::new(site, count, 1)?;
    site.time(|_| {
        (0..100).try_for_each(|_| {
            let listed = wire::call(&mut groups.stream, 4, &ListGroupsRequest::default())?.groups;
            check("groups", listed.len(), count as usize)
        })
    })?;
    groups.delete()
}

pub(super) fn console_pages(site: &mut Site, count: u32) -> Outcome<()> {
    let groups = Groups::new(site, count, 1)?;
    write_megabytes(&site.address, &groups.topic, 1)?;
    let console = metrics::address_of_first_node(&site.folder.join("nodes"))?;
    let show = |page: &str| -> Outcome<()> {
        let text = ureq::get(format!("http://{console}/console/{page}"))
            .call()?
            .body_mut()
            .read_to_string()?;
        let page: serde_json::Value = serde_json::from_str(&text)?;
        check("silent nodes", page["unanswered"].as_array().map_or(0, Vec::len), 0)
    };
    let topic = format!("topic?name={}", groups.topic);
    let group = format!("group?id={}", groups.names[0]);
    let pages = ["overview", "topics", &topic, "groups", &group, "clients"];
    site.time(|_| pages.into_iter().try_for_each(show))?;
    let began = Instant::now();
    show("overview")?;
    site.note("wall ms of the overview", ms(began.elapsed()));
    groups.delete()
}

pub(super) fn lags(site: &mut Site, count: u32) -> Outcome<()> {
    let groups = Groups::new(site, count, 1)?;
    write_megabytes(&site.address, &groups.topic, 1)?;
    let printed = site.time_with_programs(|site| Ok(site.millrace(&["top", "--output", "json"]).output()?.stdout))?;
    let top: serde_json::Value = serde_json::from_slice(&printed)?;
    check("the lag has an age", top["groups"][0]["age_ms"].is_i64(), true)?;
    groups.delete()
}
