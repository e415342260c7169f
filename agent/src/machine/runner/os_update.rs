//! Updates the operating system. The list of available updates decides whether that has worked, not an exit code.

#[cfg(test)]
mod tests;

use super::{ATTEMPTS, OperationRunner, Step, allowed, failed};
use crate::{
    config::MachineConfig,
    machine::{
        commands,
        journal::{OperationJournal, OperationResult::Failed},
    },
};
use std::{collections::BTreeSet, fs, os::unix::fs::MetadataExt};

/// Names of problems of the host.
const CHECK_FAILS: &str = "host.check_command fails";
const OUTDATED: &str = "its update commands are outdated";

/// The beginning of both packaged commands up to release 0.16.
const EARLIER_COMMAND: &str = "apt-get update -qq && ";
/// Updates that a message names.
const NAMED_MAX: usize = 3;

/// The value of a command's setting that names the built-in way.
const APT: &str = "apt";
/// The packaged commands of release 0.17. They fail beside another apt, and let old kernels fill `/boot`.
const PACKAGED_CHECK: &str = r#"apt-get update -qq --error-on=any && plan=$(apt-get -s -f upgrade --with-new-pkgs) && echo "$plan" | awk '$1 == "Inst" { print $2 }'"#;
const PACKAGED_UPDATE: &str = "export DEBIAN_FRONTEND=noninteractive; dpkg --force-confold --configure -a; \
    apt-get update -qq --error-on=any && apt-get -y -f -o DPkg::Lock::Timeout=600 \
    -o Dpkg::Options::=--force-confold upgrade --with-new-pkgs";
const SCRIPT: &str = include_str!("os_update/debian.sh");

/// Fills in the commands of the operations that are allowed without one.
pub(super) fn use_built_in_commands(config: &mut MachineConfig) {
    let call = |function: &str| format!("{SCRIPT}{function}");
    if config.allow_reboot && config.reboot_command.is_empty() {
        config.reboot_command = call("reboot_machine");
    }
    let uses_apt =
        config.update_command == APT || config.allow_os_update && config.update_command.is_empty();
    if uses_apt || config.update_command == PACKAGED_UPDATE {
        config.update_command = call("install_updates");
    }
    let names_apt = [APT, PACKAGED_CHECK].contains(&config.check_command.as_str());
    if names_apt || uses_apt && config.check_command.is_empty() {
        config.check_command = call("list_updates");
    }
}

/// Makes the packaged commands of an earlier release fail without a mirror. Returns the problem of a host that has them.
pub(super) fn correct_commands(config: &mut MachineConfig) -> Option<(&'static str, String)> {
    let mut is_outdated = false;
    for command in [&mut config.check_command, &mut config.update_command] {
        if let Some(rest) = command.strip_prefix(EARLIER_COMMAND) {
            *command = format!("apt-get update -qq -o APT::Update::Error-Mode=any && {rest}");
            is_outdated = true;
        }
    }
    is_outdated.then(|| {
        // The installed program reads that file first. It may be an earlier one, which rejects a new key.
        let text = "they cannot repair an interrupted dpkg: set check_command and update_command \
            in /etc/muster/agent.toml to \"apt\", and restart the agent";
        (OUTDATED, text.to_owned())
    })
}

impl OperationRunner {
    /// Lists the available updates, and tells control. The error has the last words of the command.
    pub(super) async fn check(&self) -> Result<Vec<String>, String> {
        let MachineConfig { check_command, reboot_command, update_command, .. } = &self.config;
        let listed = if check_command.is_empty() {
            Some(Vec::new())
        } else {
            commands::lines(check_command, &self.data.join("updates")).await
        };
        let listed = listed.ok_or_else(|| commands::last_words(&self.data.join("updates.log")));
        // An update also reboots a machine that needs nothing else.
        let needs_reboot = self.config.reboot_required_file.exists()
            && !reboot_command.is_empty()
            && !update_command.is_empty();
        self.findings.send_modify(|found| match &listed {
            Ok(updates) => {
                found.problems.remove(CHECK_FAILS);
                found.updates.clone_from(updates);
                if needs_reboot && found.updates.is_empty() {
                    found.updates.push("a reboot".to_owned());
                }
            }
            Err(words) => {
                found.problems.insert(CHECK_FAILS, format!("cannot check for updates{words}"));
            }
        });
        listed
    }

    pub(super) async fn update(&mut self, journal: &mut OperationJournal) -> Step<String> {
        allowed(!self.config.update_command.is_empty(), "allow_os_update")?;
        // An earlier release may have begun without a check, and the machine must not stay half updated.
        let has_begun = journal.is_updated || journal.kernels.is_some();
        if self.config.check_command.is_empty() && !has_begun {
            let text = "it does not begin, because nothing could check its result: set host.check_command of its agent";
            return Err(Failed(text.to_owned()));
        }
        if !journal.is_updated {
            self.install(journal).await?;
        }
        // A second slot runs only after a reboot, whether or not the command asks for one.
        let fills_slot =
            self.has_slots() && journal.listed.as_ref().is_none_or(|all| !all.is_empty());
        let needs_reboot = fills_slot || self.config.reboot_required_file.exists();
        let text = if journal.boot_id.is_none() && !needs_reboot {
            self.end_own_trial(journal);
            "updated"
        } else if self.config.reboot_command.is_empty() {
            "updated; it needs a reboot, which the host does not allow"
        } else {
            self.reboot(journal).await?;
            "updated and rebooted"
        };
        if self.config.check_command.is_empty() {
            drop(self.check().await);
            return Err(Failed(format!(
                "{text}, but the result is unknown: set host.check_command of its agent"
            )));
        }
        Ok(match self.remaining_updates(journal).await?.len() {
            0 => text.to_owned(),
            number => format!("{text}; host.check_command still lists {number}"),
        })
    }

    pub(super) fn has_slots(&self) -> bool {
        !self.config.commit_command.is_empty()
    }

    /// A run that has installed nothing must leave the untried system of an earlier run on trial.
    fn end_own_trial(&self, journal: &OperationJournal) {
        if !journal.inherits_trial {
            self.end_trial();
        }
    }

    async fn install(&self, journal: &mut OperationJournal) -> Step {
        for attempt in 0..ATTEMPTS {
            self.begin(journal.id, attempt, "installing updates").await?;
            if journal.kernels.is_none() {
                // A failure ends nothing yet: the update may repair its cause, such as an interrupted dpkg.
                journal.listed =
                    self.reporting(journal.id, "looking for updates", self.check()).await.ok();
                journal.inherits_trial = super::trial::is_recorded(&self.data);
                journal.kernels = Some(self.installed_kernels());
                journal.save(&self.data).map_err(|error| failed(&error))?;
            }
            self.await_idle(journal).await?;
            self.begin(journal.id, 0, "installing updates").await?;
            self.prepare_trial(journal.id)?;
            let command = self.command("update_command", &self.config.update_command, &[]);
            let failure = self.reporting(journal.id, "installing updates", command).await?;
            // Debian asks for a reboot after a new kernel only if unattended-upgrades is installed.
            if journal.kernels.as_ref().is_some_and(|old| !self.installed_kernels().is_subset(old))
            {
                let file = fs::File::options()
                    .create(true)
                    .append(true)
                    .open(&self.config.reboot_required_file);
                file.map_err(|error| Failed(format!("could not ask for a reboot: {error}")))?;
            }
            let Some(reason) = failure else { break };
            self.end_own_trial(journal);
            if attempt + 1 == ATTEMPTS {
                return Err(Failed(reason));
            }
        }
        journal.is_updated = true;
        journal.save(&self.data).map_err(|error| failed(&error))
    }

    /// Each kernel's file, with the marks that tell a replaced one.
    fn installed_kernels(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(&self.kernels).into_iter().flatten().flatten();
        let marks = entries.filter_map(|entry| {
            let name =
                entry.file_name().into_string().ok().filter(|name| name.starts_with("vmlinu"))?;
            let file = entry.metadata().ok().filter(fs::Metadata::is_file)?;
            Some(format!("{name} {} {}", file.len(), file.mtime()))
        });
        marks.collect()
    }

    /// The updates that are still available. It fails unless one of the earlier list has left it.
    async fn remaining_updates(&self, journal: &OperationJournal) -> Step<Vec<String>> {
        let mut attempt = 0;
        let after = loop {
            self.begin(journal.id, attempt, "checking the result").await?;
            attempt += 1;
            match self.reporting(journal.id, "checking the result", self.check()).await {
                Ok(updates) => break updates,
                Err(words) if attempt == ATTEMPTS => {
                    return Err(Failed(format!(
                        "the result is unknown, because {CHECK_FAILS}{words}"
                    )));
                }
                Err(_) => {}
            }
        };
        let has_progress = |before: &Vec<String>| {
            before.is_empty() || before.iter().any(|update| !after.contains(update))
        };
        // After a return to the previous slot, a newer system may have replaced the failed one in the list.
        if after.is_empty()
            || !self.has_slots() && journal.listed.as_ref().is_some_and(has_progress)
        {
            return Ok(after);
        }
        let names = after[..after.len().min(NAMED_MAX)].join(", ");
        let cause = match journal.boot_id {
            Some(_) => "the machine may have started its previous system",
            None => "host.update_command succeeded without effect",
        };
        Err(Failed(format!("{cause}: host.check_command still lists {names:.200}")))
    }
}
