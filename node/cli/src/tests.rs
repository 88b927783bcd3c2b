//! Tests of the arguments, and of the examples in the help.

use super::*;

#[test]
fn the_arguments_are_consistent() {
    command().debug_assert();
}

#[test]
fn a_target_may_be_named_before_or_after_the_command() {
    let data = |line: &str| match Cli::try_parse_from(line.split(' ')).unwrap().command {
        Command::Cluster(cluster) => cluster.target.data,
        Command::Session(session) => session.target.data,
        _ => panic!("{line}"),
    };
    // The form that `pspd dev` prints.
    assert_eq!(data("pspd cluster status --data d"), PathBuf::from("d"));
    assert_eq!(data("pspd cluster --data d status"), PathBuf::from("d"));
    assert_eq!(data("pspd session get i --data d"), PathBuf::from("d"));
    let default = PathBuf::from(environment::dev_file::DEFAULT_FOLDER);
    assert_eq!(data("pspd session ls"), default);
}

#[test]
fn dev_takes_options_or_a_subcommand() {
    let cli = Cli::try_parse_from(["pspd", "dev", "--nodes", "5", "--port", "9000"]).unwrap();
    assert!(matches!(
        cli.command,
        Command::Dev(DevArgs { command: None, .. })
    ));
    let cli = Cli::try_parse_from(["pspd", "dev", "node", "kill", "2", "--data", "d"]).unwrap();
    assert!(matches!(
        cli.command,
        Command::Dev(DevArgs {
            command: Some(_),
            ..
        })
    ));
    assert!(Cli::try_parse_from(["pspd", "dev", "--nodes", "10"]).is_err());
}

#[test]
fn no_destructive_command_is_suggested_after_a_typing_mistake() {
    for (line, suggested) in [
        ("pspd tenant erse acme", None),
        ("pspd session eras x", None),
        ("pspd session undelet x", Some("undelete")),
    ] {
        let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
        let text = without_destructive(error).to_string();
        assert!(!text.contains("'erase'"), "{text}");
        assert!(suggested.is_none_or(|name| text.contains(name)), "{text}");
    }
    for line in [
        "pspd tenant create a --plan free",
        "pspd session list",
        "pspd session delete x",
        "pspd tenant show a",
    ] {
        Cli::try_parse_from(line.split(' ')).unwrap();
    }
}

/// The arguments of `pspd` in a line for a shell: without quotes, and without the rest of a pipeline.
fn arguments_of(line: &str) -> Vec<String> {
    let line = &line[line.find("pspd ").expect("an example runs pspd")..];
    let mut words = Vec::new();
    for (at, part) in line.split('\'').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    let is_argument = |word: &String| word != "|" && word != ">";
    words.into_iter().take_while(is_argument).collect()
}

fn check_examples(of: &clap::Command, path: &[&str]) {
    let help = of.get_after_help().map(ToString::to_string);
    let help = help.unwrap_or_default();
    let lines: Vec<&str> = help.lines().skip(1).collect();
    assert!(!lines.is_empty(), "{path:?} has no example");
    for line in lines {
        assert!(line.len() <= 80, "a terminal would wrap `{line}`");
        let matches = command().try_get_matches_from(arguments_of(line));
        let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
        Cli::from_arg_matches(&matches).unwrap();
        let mut level = &matches;
        for name in path {
            let below = level.subcommand_matches(name);
            level = below.unwrap_or_else(|| panic!("`{line}` is no example of {path:?}"));
        }
    }
    for below in of.get_subcommands() {
        check_examples(below, &[path, &[below.get_name()]].concat());
    }
}

#[test]
fn every_command_has_examples_and_each_example_parses() {
    check_examples(&command(), &[]);
}

fn check_pages(of: &clap::Command, name: &str, folder: &std::path::Path) {
    let page = std::fs::read_to_string(folder.join(format!("{name}.1"))).expect(name);
    let page = page.replace("\\-", "-");
    assert!(page.contains(".SH EXAMPLES\n.nf\n"), "{page}");
    assert!(!page.contains("--internal"), "{page}");
    let shown = of.get_arguments().filter(|it| !it.is_hide_set());
    for option in shown.filter_map(clap::Arg::get_long) {
        assert!(page.contains(&format!("--{option}")), "{name}: {option}");
    }
    for below in of.get_subcommands() {
        let name = format!("{name}-{}", below.get_name());
        assert!(page.contains(&format!("{name}(1)")), "{page}");
        check_pages(below, &name, folder);
    }
}

#[test]
fn every_command_has_a_manual_page_with_its_options_and_examples() {
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("man1");
    manual::write(command(), &pages).unwrap();
    check_pages(&command(), "pspd", &pages);
    let save = std::fs::read_to_string(pages.join("pspd-session-save.1")).unwrap();
    assert!(save.contains("PSP_ENDPOINT"), "{save}");
    let problem = manual::write(command(), &pages.join("pspd.1")).unwrap_err();
    assert_eq!(problem.exit(), Exit::Failed);
}
