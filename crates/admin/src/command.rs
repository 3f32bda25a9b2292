//! The trait that every admin command implements.

use std::str::FromStr;

use clap::Command;

use crate::context::Context;
use crate::report::Report;

/// An admin command. The fields of the type are its options.
pub(crate) trait AdminCommand: clap::Args {
    /// The command's name, as RocketMQ spells it.
    const NAME: &'static str;
    /// A one-line description.
    const ABOUT: &'static str;
    /// Example arguments for the help text, without the program and command names.
    const EXAMPLES: &'static [&'static str];

    /// Runs the command.
    async fn run(self, context: &Context) -> anyhow::Result<Report>;

    /// The command's clap definition.
    fn command() -> Command {
        let mut examples = String::from("Examples:");
        for args in Self::EXAMPLES {
            examples.push_str(format!("\n  mqadmin {} {args}", Self::NAME).trim_end());
        }
        // Set `about` last, or the type's doc comment would replace it.
        Self::augment_args(Command::new(Self::NAME))
            .about(Self::ABOUT)
            .after_help(examples)
            .infer_long_args(true)
            .allow_negative_numbers(true)
    }
}

/// A boolean option value, parsed as Java does: `true` in any case is true, and anything else is false.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JavaBool(pub(crate) bool);

impl FromStr for JavaBool {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.eq_ignore_ascii_case("true")))
    }
}
