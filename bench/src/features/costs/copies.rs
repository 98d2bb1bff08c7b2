//! Rows that copy records: from another cluster, and to and from an object store.

use std::{fs, process::Command};

use bytestring::ByteString;

use super::{
    requests::{
        Appender, EARLIEST_LOCAL, Fetcher, LATEST, LATEST_TIERED, check, wait_for_offsets, wait_until_served,
        write_megabytes,
    },
    site::{Side, Site},
};
use crate::{
    Outcome, compare,
    features::{
        client::{TOPIC, create_topics, set},
        unique_name,
    },
    machine::host,
    protocol::Protocol,
    target::Running,
};

/// A broker to mirror, whose CPU time does not count, and its address.
fn start_source(site: &Site) -> Outcome<(Running, String)> {
    let source = site.target(1, &[])?.start(&site.folder.join("source"))?;
    let address = source.broker(Protocol::Kafka).address;
    Ok((source, address))
}

pub(super) fn mirror(site: &mut Site, megabytes: u32) -> Outcome<()> {
    const PIPE: &str = r#"kcat -q -b "$1" -t "$3" -C -e -X fetch.wait.max.ms=10 | kcat -q -b "$2" -t "$3" -P"#;
    let (_source, from) = start_source(site)?;
    let topic = unique_name();
    let names = [topic.clone()];
    create_topics(&from, &names, 1)?;
    wait_until_served(&from, &topic)?;
    let records = write_megabytes(&from, &topic, megabytes)?;
    site.start(1, &[])?;
    let mut command = site.millrace(&["mirror", "create", "bench", "--from", &from, "--all"]);
    if site.side == Side::Peer {
        create_topics(&site.address, &names, 1)?;
        command = Command::new("sh");
        command.args(["-c", PIPE, "sh", &from, &site.address, &topic]);
    }
    site.time_with_programs(|site| {
        host::run(&mut command)?;
        wait_for_offsets(&site.address, &topic, LATEST, records)
    })?;
    site.discard_brokers();
    Ok(())
}

pub(super) fn mirror_topics(site: &mut Site, topics: u32) -> Outcome<()> {
    const RECORDS: i64 = 100;
    let (_source, from) = start_source(site)?;
    let names: Vec<ByteString> = (0..topics).map(|_| unique_name()).collect();
    create_topics(&from, &names, 1)?;
    site.start(1, &[])?;
    host::run(&mut site.millrace(&["mirror", "create", "bench", "--from", &from, "--all"]))?;
    // Once every topic has a copied record, the mirror has nothing left to set up.
    for topic in &names {
        wait_until_served(&from, topic)?;
        Appender::of_lone_record(&from, topic)?.append(1)?;
    }
    (names.iter()).try_for_each(|topic| wait_for_offsets(&site.address, topic, LATEST, 1))?;
    let mut appender = Appender::of_lone_record(&from, &names[0])?;
    let mut fetcher = Fetcher::new(&site.address, &names[0])?;
    site.time(|_| {
        (1..=RECORDS).try_for_each(|number| {
            appender.append(1)?;
            fetcher.read_to(1 + number)
        })
    })?;
    site.discard_brokers();
    Ok(())
}

/// A tiered topic of a new broker.
struct TieredTopic {
    name: ByteString,
    records: i64,
}

impl TieredTopic {
    /// One whose store is a folder. Its uploads are paused.
    fn filled(site: &mut Site, megabytes: u32) -> Outcome<Self> {
        site.discard_brokers();
        let store = site.folder.join("store");
        compare::settle(&store)?;
        fs::create_dir(&store)?;
        Self::filled_with(
            site,
            megabytes,
            &[&format!("remote.storage.url=file://{}", store.display())],
        )
    }

    fn filled_with(site: &mut Site, megabytes: u32, store_settings: &[&str]) -> Outcome<Self> {
        // Short intervals, so that the wait for the leader's next look is not measured.
        let intervals = [
            "remote.log.manager.task.interval.ms=10",
            "remote.storage.upload.interval.ms=10",
            "remote.storage.backup.interval.ms=500",
            "remote.storage.backup.retention.ms=3600000",
        ];
        site.start(1, &[store_settings, &intervals].concat())?;
        let configs = [("remote.storage.enable", "true"), ("remote.log.copy.disable", "true")];
        let name = site.topic(1, 1, &configs)?;
        let records = write_megabytes(&site.address, &name, megabytes)?;
        Ok(Self { name, records })
    }

    fn upload(&self, address: &str) -> Outcome<()> {
        set(address, TOPIC, &self.name, "remote.log.copy.disable", "false")?;
        wait_for_offsets(address, &self.name, LATEST_TIERED, self.records - 1)
    }

    /// One whose records only the store has.
    fn remote(site: &mut Site, megabytes: u32) -> Outcome<Self> {
        let topic = Self::filled(site, megabytes)?;
        topic.upload(&site.address)?;
        set(&site.address, TOPIC, &topic.name, "local.retention.ms", "1")?;
        wait_for_offsets(&site.address, &topic.name, EARLIEST_LOCAL, topic.records)?;
        Ok(topic)
    }
}

pub(super) fn tier(site: &mut Site, megabytes: u32) -> Outcome<()> {
    if site.side != Side::Peer {
        let topic = TieredTopic::filled(site, megabytes)?;
        return site.time(|site| topic.upload(&site.address));
    }
    let original = site.file("original")?;
    let copy = site.file("copy")?;
    let bytes = megabytes as usize * 1_000_000;
    fs::write(&original, vec![b'x'; bytes])?;
    let mut command = Command::new("sh");
    let script = r#"cp --reflink=never "$1" "$2" && sync "$2" && cksum "$2""#;
    command.args(["-c", script, "sh"]).args([&original, &copy]);
    site.time_with_programs(|_| host::run(&mut command))?;
    check("copied bytes", fs::metadata(&copy)?.len(), bytes as u64)
}

pub(super) fn tier_s3(site: &mut Site, megabytes: u32) -> Outcome<()> {
    const REGION: &str = "us-east-1";
    let options = site.options;
    let needs = "this row needs --s3 and --s3-credentials";
    let (url, credentials) = options.s3.as_ref().zip(options.s3_credentials.as_ref()).ok_or(needs)?;
    let credentials = credentials.canonicalize()?;
    let (endpoint, bucket) = url.rsplit_once('/').ok_or("--s3 names no bucket")?;
    let name = unique_name();
    if site.side != Side::Peer {
        site.discard_brokers();
        let settings = [
            format!("remote.storage.url=s3://{bucket}/{name}"),
            format!("remote.storage.endpoint={endpoint}"),
            format!("remote.storage.region={REGION}"),
            format!("remote.storage.credentials.file={}", credentials.display()),
        ];
        let topic = TieredTopic::filled_with(site, megabytes, &settings.each_ref().map(String::as_str))?;
        return site.time(|site| topic.upload(&site.address));
    }
    let original = site.file("original")?;
    fs::write(&original, vec![b'x'; megabytes as usize * 1_000_000])?;
    // The keys go through a pipe, because all users can see a program's arguments.
    let script = r#". "$1" && cksum "$2" &&
        echo "user = $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" | curl --config - --silent --show-error --fail \
        --aws-sigv4 "aws:amz:$4:s3" --header "x-amz-content-sha256: UNSIGNED-PAYLOAD" --upload-file "$2" "$3""#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh"]).args([&credentials, &original]);
    command.args([&format!("{url}/{name}"), REGION]);
    site.time_with_programs(|_| host::run(&mut command))
}

pub(super) fn tiered_read(site: &mut Site, megabytes: u32) -> Outcome<()> {
    let topic = TieredTopic::remote(site, megabytes)?;
    site.time(|site| Fetcher::new(&site.address, &topic.name)?.read_to(topic.records))
}

pub(super) fn restore(site: &mut Site, megabytes: u32) -> Outcome<()> {
    let topic = TieredTopic::remote(site, megabytes)?;
    host::run(&mut site.millrace(&["backup", "now"]))?;
    let restored = site.topic_name();
    site.time_with_programs(|site| {
        host::run(&mut site.millrace(&["topic", "restore", &topic.name, "--as", &restored]))
    })?;
    wait_until_served(&site.address, &restored)?;
    Fetcher::new(&site.address, &restored)?.read_to(topic.records)
}
