//! The command line and the variables of an executable.

use crate::init::Program;
use crate::spec::{JobSpec, ModuleSpec};

pub(super) fn program(spec: &JobSpec, module: &ModuleSpec) -> Program {
    let mut env = vec![(
        "PATH".to_owned(),
        "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned(),
    )];
    if !spec.account.is_empty() {
        // The user has no other folder of its own.
        env.push(("HOME".to_owned(), spec.data_dir.display().to_string()));
    }
    env.extend(module.env.iter().cloned());
    if let Some(folder) = &module.static_dir {
        env.push(("MUSTER_STATIC_DIR".to_owned(), folder.display().to_string()));
    }
    env.extend(module.template_variables(|_, folder| folder.display().to_string()));
    env.push(spec.routes_variable());
    env.extend(spec.environment(&spec.data_dir.display().to_string()));
    let (path, mut args) = match module.interpreter.split_first() {
        Some((program, options)) => {
            (program.into(), [options, &[module.path.display().to_string()]].concat())
        }
        None => (module.path.clone(), Vec::new()),
    };
    args.extend(module.args.iter().cloned());
    Program {
        module: module.name.clone(),
        path,
        args,
        env,
        directory: spec.data_dir.clone(),
        ids: None,
    }
}
