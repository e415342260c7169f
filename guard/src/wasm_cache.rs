//! Compiled WebAssembly modules: compiled in a child process, cached, loaded by guards.
//!
//! Compiling needs much memory and handles untrusted input, so the driver runs `guard --compile`
//! for it. The cache stores the result under the digest of the module and the engine's version,
//! with its own digest beside it. A guard loads machine code only if that digest matches, because
//! loading anything else would be undefined behaviour.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use sha2::{Digest, Sha256};
use wasmtime::{Config, Engine, Module};

use crate::{exit_with, files};

/// The version of cached machine code. Change it with the engine's version or with `engine`. If you
/// forget, loading fails and the module is compiled again.
const ENGINE: &str = "wasmtime-52.0.1-a";

/// The engine for guards and for the compiler. Both need the same settings.
pub(crate) fn engine() -> wasmtime::Result<Engine> {
    let mut config = Config::new();
    config.epoch_interruption(true);
    Engine::new(&config)
}

/// Cache path of a module's machine code, by the SHA-256 of the module and this processor's
/// features: the disk may move to an older processor, on which the code would not load.
pub fn cache_path(cache_dir: &Path, module_sha256: &str) -> PathBuf {
    let processor = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let features = hex::encode(&Sha256::digest(features(&processor))[..4]);
    cache_dir.join(format!("{module_sha256}-{ENGINE}-{features}.cwasm"))
}

/// The features of the first processor in `/proc/cpuinfo` of x86 or ARM.
fn features(text: &str) -> &str {
    let is_list = |line: &&str| line.starts_with("flags") || line.starts_with("Features");
    text.lines().find(is_list).unwrap_or_default()
}

/// Removes machine code of other engine versions and of modules whose SHA-256 is not in `modules`.
pub fn retain(cache_dir: &Path, modules: &BTreeSet<String>) -> io::Result<()> {
    let kept: BTreeSet<PathBuf> =
        modules.iter().map(|module| cache_path(cache_dir, module)).collect();
    let entries = match fs::read_dir(cache_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let code = if path.extension().is_some_and(|extension| extension == "sha256") {
            path.with_extension("")
        } else {
            path.clone()
        };
        // Other files are still being written.
        if code.extension().is_some_and(|extension| extension == "cwasm") && !kept.contains(&code) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// SHA-256 of a file's bytes in hexadecimal.
pub fn digest(path: &Path) -> io::Result<String> {
    Ok(hex::encode(Sha256::digest(fs::read(path)?)))
}

fn digest_path(code: &Path) -> PathBuf {
    code.with_extension("cwasm.sha256")
}

/// Whether the cache holds this machine code undamaged.
pub fn is_intact(code: &Path) -> bool {
    let expected = fs::read_to_string(digest_path(code));
    matches!((expected, digest(code)), (Ok(expected), Ok(found)) if expected == found)
}

/// Compiles the module at `wasm` into `code`. The reason for a failure goes to standard error.
pub(crate) fn compile_main(wasm: &Path, code: &Path) -> ExitCode {
    exit_with(compile(wasm, code))
}

fn compile(wasm: &Path, code: &Path) -> io::Result<()> {
    let bytes = fs::read(wasm)?;
    let machine_code = engine().and_then(|engine| engine.precompile_module(&bytes));
    let machine_code = machine_code.map_err(|error| io::Error::other(one_line(&error)))?;
    let digest = hex::encode(Sha256::digest(&machine_code));
    files::write_whole(code, &machine_code, true)?;
    files::write_whole(&digest_path(code), digest.as_bytes(), true)
}

/// Loads machine code from `compile_main`. Errors: it is damaged or from another engine version.
pub(crate) fn load(engine: &Engine, code: &Path) -> io::Result<Module> {
    let bytes = fs::read(code)?;
    let expected = fs::read_to_string(digest_path(code))?;
    if hex::encode(Sha256::digest(&bytes)) != expected {
        let message = format!("the machine code in {} is damaged", code.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    #[expect(unsafe_code, reason = "our own compiler's output, verified by digest just above")]
    // SAFETY: the bytes are those that `precompile_module` gave to `compile`: their digest was
    // checked on this very buffer, and the cache directory is writable for muster only.
    let module = unsafe { Module::deserialize(engine, &bytes) };
    module.map_err(|error| io::Error::other(one_line(&error)))
}

/// An engine's error with its causes, as one line of at most 500 characters.
pub(crate) fn one_line(error: &wasmtime::Error) -> String {
    let text = format!("{error:#}").replace('\n', " ");
    text.chars().take(500).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_code_depends_on_the_features_of_the_processor() {
        assert_eq!(features("processor\t: 0\nflags\t\t: fpu avx2\n"), "flags\t\t: fpu avx2");
        assert_eq!(features("Features\t: fp asimd\nCPU part\t: 0xd08\n"), "Features\t: fp asimd");
        assert!(!features(&fs::read_to_string("/proc/cpuinfo").unwrap()).is_empty());
    }
}
