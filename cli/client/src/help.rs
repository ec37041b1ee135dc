//! The first screen of help, and the list of all commands in groups. Clap can only print them as
//! one list.

use clap::Command;

/// The output of `shoal --help`. Together with the next shell prompt, it fits a terminal of 24
/// lines and 80 columns.
pub(crate) const FIRST_SCREEN: &str = "\
Usage: shoal [--target NAME | --context NAME] COMMAND

Your application, in the directory of its Compose file:
  deploy     Build it, release it, and wait until it runs
  rollback   Go back to the release before
  logs       Show its logs, or those of one service: logs -f web
  requests   Show the requests that failed, and why
  env        List and change the variables that the cluster keeps for it
  svc        Its services: svc ls, svc exec web sh, svc scale web=3
  stack      Its tasks and versions: stack ps, stack history
  volume     Its data: volume backups data, volume restore

Your cluster:
  status     Say what is wrong, and what to do about it
  ui         Open the dashboard
  machine    Set up, upgrade and reboot servers: machine init root@HOST
  node       List the servers, and move work off them: node ls, node drain
  alert      Get alerts when something goes wrong: alert add URL
  user       Invite users, and log in
  token      Let a CI job deploy
  context    List your clusters, and choose one

`shoal commands` lists all, also Docker's. `shoal COMMAND --help` explains one.
";

/// Headings, and the commands below each. A command that is not named here is listed under
/// [`OTHERS`].
const GROUPS: [(&str, &str); 6] = [
    (
        "Applications in a cluster",
        "deploy rollback env stack service route requests ingress cert secret config ui",
    ),
    (
        "The cluster and its machines",
        "status machine install uninstall init join join-token leave node swarm net usage doctor daemon playground",
    ),
    ("A team", "access user token whoami audit"),
    (
        "Containers on one machine",
        "run ps logs exec stop start restart rm create attach kill wait pause unpause update rename cp \
         diff export port stats top container",
    ),
    (
        "Images",
        "build images pull push tag rmi history commit import save load login logout search image \
         builder registry",
    ),
    ("Networks and volumes", "network volume"),
];
const OTHERS: &str = "Other commands";

/// Makes the help of `root` list its commands by [`GROUPS`].
pub(crate) fn grouped(root: Command) -> Command {
    let mut rest: Vec<_> =
        root.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).collect();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    let mut list = |heading: &str, commands: Vec<&Command>| {
        template += &format!("\n{heading}:\n");
        for command in commands {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let aliases: String =
                command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")).collect();
            template += &format!("  {:<12}{about}{aliases}\n", command.get_name());
        }
    };
    for (heading, names) in GROUPS {
        let take = |name| {
            Some(rest.remove(rest.iter().position(|subcommand| subcommand.get_name() == name)?))
        };
        list(heading, names.split(' ').filter_map(take).collect());
    }
    list(OTHERS, rest);
    template.push_str(
        "\nOptions:\n{options}\n\nRun `shoal COMMAND --help` for more about a command.\n",
    );
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn the_first_screen_is_one_screen_of_commands_that_exist() {
        assert!(FIRST_SCREEN.lines().count() < 24);
        assert!(FIRST_SCREEN.lines().all(|line| line.len() <= 80));
        let root = Cli::command();
        for row in FIRST_SCREEN.lines().filter_map(|line| line.strip_prefix("  ")) {
            assert!(root.find_subcommand(row.split(' ').next().unwrap()).is_some(), "{row}");
        }
    }

    #[test]
    fn groups_name_only_commands_that_exist() {
        let root = Cli::command();
        for name in GROUPS.iter().flat_map(|(_, names)| names.split(' ')) {
            assert!(root.find_subcommand(name).is_some(), "there is no command `{name}`");
        }
    }
}
