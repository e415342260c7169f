//! Finds the programs of the host that run `package.lua` and `package.jar`.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use artifact::app_image::Interpreter;

/// Its path, by the agent's `PATH`.
pub(crate) fn find(interpreter: Interpreter) -> Option<PathBuf> {
    find_program(interpreter.name())
}

/// The path of any program, by the agent's `PATH`.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    let mut paths = std::env::split_paths(&folders).map(|folder| folder.join(name));
    paths.find(|path| {
        path.is_absolute()
            && path
                .metadata()
                .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    })
}

/// The words before a module's file. If the program is gone, the start fails with its name.
pub(crate) fn command(interpreter: Interpreter) -> Vec<String> {
    let program = find(interpreter)
        .map_or_else(|| interpreter.name().to_owned(), |path| path.display().to_string());
    match interpreter {
        Interpreter::Lua => vec![program],
        Interpreter::Java => vec![program, "-jar".to_owned()],
    }
}
