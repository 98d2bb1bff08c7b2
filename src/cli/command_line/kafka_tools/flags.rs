//! Reads a command line as Kafka's tools do: a long flag may have a single dash.

use std::ffi::OsString;

use clap::{
    Arg, ArgAction, ArgMatches, Command, FromArgMatches,
    error::{ContextKind, ErrorKind},
};
use millrace_client::requests::tell;

use super::tool::Tool;

/// The id of the words that belong to no flag.
const STRAY: &str = "stray";
const USE_BROKER: &str = "The brokers keep the metadata: use --bootstrap-server HOST:PORT with a broker's listener, and \
                          --command-config FILE if that asks for a login";
/// As [`Tool::unsupported`], for all tools.
const UNSUPPORTED: &[(&str, &str)] = &[("--zookeeper", USE_BROKER), ("--bootstrap-controller", USE_BROKER)];

/// `words` are the arguments after the program's name.
pub(super) fn parse(tool: &Tool, words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let mut command = (tool.command)()
        .name(tool.name)
        .bin_name(tool.name)
        .version(concat!(env!("CARGO_PKG_VERSION"), " (Millrace)"))
        .no_binary_name(true)
        .arg_required_else_help(true)
        .mut_args(allow_repeated_switch)
        .mut_subcommands(|subcommand| subcommand.mut_args(allow_repeated_switch));
    let takes_stray_words = !command.has_subcommands();
    if takes_stray_words {
        command = command.arg(Arg::new(STRAY).num_args(1..).action(ArgAction::Append).hide(true));
    }
    let words: Vec<_> = (words.into_iter())
        .map(|word| with_two_dashes(tool, &command, word))
        .collect();
    let matches = (command.try_get_matches_from(words)).map_err(|error| with_remedy(tool, error))?;
    // Such a word may be the rest of a password with a space, so the warning leaves it out.
    if takes_stray_words && let Some(stray) = matches.get_many::<String>(STRAY) {
        tell(format_args!(
            "{}: words that belong to no flag have no effect, and there are {}: check the quotes",
            tool.name,
            stray.len()
        ));
    }
    Ok(matches)
}

/// Kafka's tools refuse only a second value.
fn allow_repeated_switch(arg: Arg) -> Arg {
    let id = arg.get_id().clone();
    match arg.get_action() {
        ArgAction::SetTrue => arg.overrides_with(id),
        _ => arg,
    }
}

/// The options of a tool, from what [`parse`] has accepted for its command.
pub(super) fn options<T: FromArgMatches>(matches: &ArgMatches) -> T {
    T::from_arg_matches(matches).expect("the command was derived from these options")
}

fn unsupported(tool: &Tool) -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    tool.unsupported.iter().chain(UNSUPPORTED)
}

fn with_two_dashes(tool: &Tool, command: &Command, word: OsString) -> OsString {
    let Some(flag) = word.to_str().and_then(|word| word.strip_prefix('-')) else {
        return word;
    };
    let name = flag.split('=').next().unwrap_or(flag);
    let mut known = (command.get_arguments())
        .flat_map(|arg| {
            arg.get_long()
                .into_iter()
                .chain(arg.get_all_aliases().unwrap_or_default())
        })
        .chain(unsupported(tool).filter_map(|(flag, _)| flag.strip_prefix("--")))
        .chain(["help", "version"]);
    if known.any(|long| long == name) {
        format!("--{flag}").into()
    } else {
        word
    }
}

/// Adds what to do if `error` is about something that only Kafka's own tool has.
fn with_remedy(tool: &Tool, error: clap::Error) -> clap::Error {
    let unknown = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let unknown = unknown.map(ToString::to_string).unwrap_or_default();
    match unsupported(tool).find(|(name, _)| *name == unknown) {
        Some((name, remedy)) => {
            let message = format!("Millrace's {} does not support {name}. {remedy}\n", tool.name);
            clap::Error::raw(ErrorKind::UnknownArgument, message)
        }
        None => error,
    }
}
