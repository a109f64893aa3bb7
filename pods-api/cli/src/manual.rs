//! `manual`: writes the manual pages, from the definition of the command line.

use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;

/// The end of each page, in roff.
const COMMON_SECTIONS: &str = "\
.SH \"EXIT STATUS\"
.TP\n0\nSuccess. The server has stopped after SIGTERM.
.TP\n1\nA client command has failed, or the server has not started. Another attempt can succeed.
.TP\n64\nThe command line or the configuration is invalid.
.TP\n70\nThe server has had an internal failure.
.SH FILES
.TP\n/run/pods\\-api/pods\\-api.sock\nThe socket of the gRPC API.
.TP\n/var/lib/pods\\-api\nThe state directory, with the saved pods, the CA and the tokens.
.TP\n/etc/default/pods\\-api\nThe variables of the systemd service.
.TP\n/sys/fs/bpf/pods\\-api\nThe pinned eBPF programs and maps.
";

/// Writes a page for the program, and one for each of its visible commands.
pub(super) fn write(program: Command, directory: &Path) -> io::Result<()> {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()).chain([&program]) {
        let page = Man::new(command.clone());
        let mut text = Vec::new();
        page.render(&mut text)?;
        // clap_mangen has this name for the text after the options.
        let text = String::from_utf8_lossy(&text).replace(".SH EXTRA\n", ".SH EXAMPLES\n.nf\n");
        std::fs::write(directory.join(page.get_filename()), format!("{text}.fi\n{COMMON_SECTIONS}"))?;
    }
    Ok(())
}
