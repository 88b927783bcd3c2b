//! Manual pages: one for each command, made from the same definition as its help.
//!
//! The pages are roff, not compressed. They hold no date and no value of a variable: each run writes the same bytes.

use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use environment::exit::{Exit, OrProblem as _, Problem};

/// Writes `pspd.1`, `pspd-session.1`, `pspd-session-save.1` and so on. It creates the folder, and replaces older pages.
pub(crate) fn write(program: Command, folder: &Path) -> Result<(), Problem> {
    let mut program = program.disable_help_subcommand(true);
    // This gives each command its full name and the global options.
    program.build();
    std::fs::create_dir_all(folder)
        .and_then(|()| write_tree(&program, None, folder))
        .or_problem(Exit::Failed, || {
            format!("cannot write the manual pages to {}", folder.display())
        })
}

/// Writes the pages of a command and of all commands below it. `parent` is the name of the page above.
fn write_tree(command: &Command, parent: Option<&str>, folder: &Path) -> io::Result<()> {
    let name = command
        .get_display_name()
        .unwrap_or_else(|| command.get_name());
    std::fs::write(folder.join(format!("{name}.1")), page(command, parent)?)?;
    shown_below(command).try_for_each(|below| write_tree(below, Some(name), folder))
}

fn shown_below(command: &Command) -> impl Iterator<Item = &Command> {
    let all = command.get_subcommands();
    all.filter(|below| !below.is_hide_set())
}

fn page(command: &Command, parent: Option<&str>) -> io::Result<Vec<u8>> {
    // The library's own synopsis lists every option, and none with its value. That of the help is shorter and right.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").to_owned();
    let source = concat!("pspd ", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone().override_usage(usage)).source(source);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if shown_below(command).next().is_some() {
        man.render_subcommands_section(&mut page)?;
    }
    let mut end = Roff::new();
    if let Some(examples) = command.get_after_help() {
        // Without `nf`, the lines would be joined to one paragraph.
        end.control("SH", ["EXAMPLES"]).control("nf", []);
        for line in examples.to_string().lines().skip(1) {
            end.text([roman(line.trim_start())]);
        }
        end.control("fi", []);
    }
    if let Some(parent) = parent {
        end.control("SH", ["SEE ALSO"]);
        end.text([roman(format!("{parent}(1)"))]);
    }
    end.to_writer(&mut page)?;
    Ok(page)
}
