//! Lists the commands in `millrace --help` under headings. Clap has only one heading for all of them.

use clap::Command;

/// Each heading with its commands, the daily ones first.
const HEADINGS: &[(&str, &[&str])] = &[
    (
        "Daily work",
        &[
            "topic", "produce", "consume", "group", "top", "client", "schema", "config", "profile",
        ],
    ),
    (
        "Running a cluster",
        &["serve", "cluster", "txn", "core", "mirror", "backup"],
    ),
    ("Access and limits", &["user", "acl", "quota", "rule", "cert"]),
    (
        "Checks and repairs",
        &["doctor", "tune", "set-aside", "log", "export", "support-bundle"],
    ),
    ("Reference", &["settings", "completions", "man-pages", "help"]),
];

/// For the commands that [`HEADINGS`] lacks. A test demands that there are none.
const OTHERS: &str = "Other commands";

/// The program with a help text that has the headings.
pub(crate) fn with_headings(program: Command) -> Command {
    let about = |command: &Command| command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut unlisted = Vec::from_iter(program.get_subcommands().map(|it| (it.get_name(), about(it))));
    // Clap adds this one later.
    unlisted.push(("help", "Prints this text, or the help of a command".into()));
    let width = unlisted.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let header = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let section = |heading: &str, commands: &[(&str, String)]| {
        let line = |(name, about): &(&str, String)| format!("  {literal}{name:width$}{literal:#}  {about}\n");
        format!(
            "{header}{heading}:{header:#}\n{}\n",
            String::from_iter(commands.iter().map(line))
        )
    };
    let mut sections = String::new();
    for (heading, names) in HEADINGS {
        let take = |wanted: &&str| unlisted.extract_if(.., |(name, _)| name == wanted).next();
        sections += &section(heading, &Vec::from_iter(names.iter().filter_map(take)));
    }
    if !unlisted.is_empty() {
        sections += &section(OTHERS, &unlisted);
    }
    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {sections}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}
