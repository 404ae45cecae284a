//! `quorate --help`: the commands, grouped by what a person is doing.

use clap::Command;

const GROUPS: [(&str, &str); 8] = [
    ("start here", "dev launch up down status console"),
    (
        "work on a Compose project",
        "ps restart run cp rollback project",
    ),
    (
        "deploy",
        "deploy service task schedule secret image volume lb check",
    ),
    (
        "inspect",
        "logs exec port-forward top why events diff plan alerts chaos",
    ),
    (
        "set up machines",
        "init join leave token instance capacity cluster network registry",
    ),
    (
        "control access",
        "login logout env key oidc audit secure ca key-file",
    ),
    (
        "operate the nodes",
        "node backup upgrade recover quota doctor debug",
    ),
    ("other", "server agent sample-app completion"),
];

pub(crate) const EXAMPLES: &str = "\
Examples:
  quorate dev                     run three nodes and two agents on this machine
  quorate launch nginx            run an image and print its URL
  quorate up                      deploy the Compose file in this directory
  eval \"$(quorate env)\"           point AWS tools at `quorate dev`
  quorate init                    create a production cluster
  quorate status                  show problems, nodes and clusters
  quorate task run web --count 3 --wait
  quorate deploy web --image registry.example/web:2
  quorate logs web -f

Exit codes: 0 success, 1 failure, 2 invalid usage, 3 not found, 4 wait timed out, 6 not authorised,
7 no leader or cluster unreachable, 64 invalid configuration, 73 unusable data directory,
74 the disk has lost acknowledged data, 98 port in use, 130 interrupted.
`quorate deploy --help` lists the different exit codes of that command.
`exec` and `task run --attach` exit with the container's exit code.";

/// Lists the commands in groups, each with the first sentence of its help. Scripts find the lists by the text `Commands:`.
pub(crate) fn grouped(cli: Command) -> Command {
    let (header, literal, mut list) = (
        *cli.get_styles().get_header(),
        *cli.get_styles().get_literal(),
        String::new(),
    );
    for (title, names) in GROUPS {
        list += &format!("{header}Commands: {title}{header:#}\n");
        for name in names.split(' ') {
            let about = cli
                .find_subcommand(name)
                .and_then(Command::get_about)
                .map(ToString::to_string)
                .unwrap_or_default();
            list += &format!(
                "  {literal}{name:12}{literal:#}  {}\n",
                about.split(". ").next().unwrap_or_default()
            );
        }
        list += "\n";
    }
    cli.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}{header}Options:{header:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn every_command_is_in_one_group() {
        let cli = crate::Cli::command();
        let mut both = [
            Vec::from_iter(super::GROUPS.iter().flat_map(|it| it.1.split(' '))),
            cli.get_subcommands()
                .filter(|it| !it.is_hide_set())
                .map(clap::Command::get_name)
                .collect(),
        ];
        for names in &mut both {
            names.sort_unstable();
        }
        assert_eq!(both[0], both[1]);
    }
}
