//! Ends the agent after a panic in any task or thread, whose work would otherwise stay undone for good.

/// It exits without unwinding, which could wait for a disk that hangs. To jobs and files that is like a kill, which
/// they survive, and the service manager starts the next agent.
pub(super) fn exit_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(cli::exit::ERROR.into());
    }));
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use std::{env, process::Command};

    #[tokio::test]
    async fn panic_in_a_task_ends_the_agent() {
        if env::var_os("IS_AGENT").is_some() {
            let muster = crate::Muster::parse_from(
                "muster agent run --data unused --print-config".split(' '),
            );
            let crate::Verb::Agent(arguments) = muster.verb else { return };
            let _ = crate::agent_verb::run(arguments, &muster.global);
            return drop(tokio::spawn(async { panic!("a bug") }).await);
        }
        let mut agent = Command::new(env::current_exe().unwrap());
        agent.args(["panic_in_a_task_ends_the_agent", "--nocapture"]).env("IS_AGENT", "1");
        let ended = agent.output().unwrap();
        assert_eq!(ended.status.code(), Some(1), "{ended:?}");
        assert!(String::from_utf8_lossy(&ended.stderr).contains("a bug"), "{ended:?}");
    }
}
