//! Compiles WebAssembly modules in a process of their own.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use guard::GUARD;
use guard::wasm_cache::{cache_path, digest, is_intact};
use tokio::process::Command;
use tokio::time::timeout;

use super::start_error::start_error;
use super::{GuardedDriver, blocking, guard_error};
use crate::driver::{Cause, DriverError};

impl GuardedDriver {
    /// The compiled module, from the cache if it is there undamaged.
    pub(super) async fn compile(&self, module: &Path) -> Result<PathBuf, DriverError> {
        let (path, cache) = (module.to_owned(), self.config.cache());
        let lookup = move || {
            let code = cache_path(&cache, &digest(&path)?);
            Ok((is_intact(&code), code))
        };
        let (hit, code) = blocking("look up the compiled module", lookup).await?;
        if hit {
            return Ok(code);
        }
        let output = Command::new(&self.config.program)
            .args([GUARD, "--compile"])
            .args([module, &code])
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let patience = Duration::from_millis(self.config.limits.compile_ms_max);
        let message = format!("cannot compile {}", module.display());
        match timeout(patience, output).await {
            Err(_) => Err(DriverError::transient(Cause::Program, format!("{message}: timed out"))),
            Ok(Err(error)) => Err(guard_error(message, error)),
            Ok(Ok(output)) if output.status.success() => Ok(code),
            // A signal may mean that it was short of memory. Otherwise the module is invalid.
            Ok(Ok(output)) if output.status.code().is_none() => {
                Err(DriverError::transient(Cause::Program, format!("{message}: {}", output.status)))
            }
            Ok(Ok(output)) => {
                let errors = String::from_utf8_lossy(&output.stderr);
                Err(start_error(format!("{message}: {}", errors.trim())))
            }
        }
    }
}
