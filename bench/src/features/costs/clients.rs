//! Rows in which a stock client with its defaults writes records and reads them back. Only the brokers' CPU time counts.

use std::{
    fs::{self, File},
    process::Command,
};

use super::{
    requests::{LATEST, check, offsets},
    site::Site,
};
use crate::{Outcome, features::client::RECORD, machine::host};

const PARTITIONS: u32 = 8;
const RECORDS_IN_MB: u32 = 1_000_000 / RECORD as u32;

/// Times a program that writes the lines of its input, and then one that prints them.
fn pass_lines(site: &mut Site, megabytes: u32, programs: impl Fn(&Site, &str) -> [Command; 2]) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(PARTITIONS, 1, &[])?;
    let (input, printed) = (site.file("input")?, site.file("printed")?);
    let lines = format!("{}\n", "x".repeat(RECORD)).repeat((megabytes * RECORDS_IN_MB) as usize);
    fs::write(&input, &lines)?;
    let [mut writer, mut reader] = programs(site, &topic);
    writer.stdin(File::open(input)?);
    reader.stdout(File::create(&printed)?);
    site.time(|_| host::run(&mut writer).and_then(|()| host::run(&mut reader)))?;
    check("printed bytes", fs::metadata(printed)?.len(), lines.len() as u64)
}

pub(super) fn librdkafka(site: &mut Site, megabytes: u32) -> Outcome<()> {
    pass_lines(site, megabytes, |site, topic| {
        let reader = site.kcat(&["-C", "-e", "-t", topic, "-X", "fetch.wait.max.ms=10"]);
        [site.kcat(&["-P", "-t", topic]), reader]
    })
}

pub(super) fn rust(site: &mut Site, megabytes: u32) -> Outcome<()> {
    pass_lines(site, megabytes, |site, topic| {
        [site.millrace(&["produce", topic]), site.millrace(&["consume", topic])]
    })
}

pub(super) fn java(site: &mut Site, megabytes: u32) -> Outcome<()> {
    site.start(1, &[])?;
    let topic = site.topic(PARTITIONS, 1, &[])?;
    let jars = site.options.builds.jars()?;
    let source = site.file("Load.java")?;
    fs::write(&source, include_str!("../../../kafka/Load.java"))?;
    // The program waits for a line before and after its job.
    let (input, printed) = (site.file("input")?, site.file("printed")?);
    fs::write(&input, "\n\n")?;
    let run = |address: &str, job: &str, records: u32| {
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-cp", &format!("{}/*", jars.display())]);
        command.arg(&source).args([address, &topic, job]);
        command.args([PARTITIONS, records].map(|number| number.to_string()));
        host::run(command.stdin(File::open(&input)?).stdout(File::create(&printed)?))
    };
    // It writes a tenth more, to warm up.
    let asked = megabytes * RECORDS_IN_MB * 10 / 11;
    let written = asked + asked / 10;
    site.time(|site| run(&site.address, "Produce", asked).and_then(|()| run(&site.address, "Read", written)))?;
    check(
        "written records",
        offsets(&site.address, &topic, LATEST)?,
        written.into(),
    )?;
    let last_line = fs::read_to_string(printed)?.lines().last().map(str::to_owned);
    check("the reader's last line", last_line, Some(format!("mark {written}")))
}
