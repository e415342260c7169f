//! Problems of host configurations that cannot reach their hosts. A failed run is a problem of its operation.

use super::ProblemGroup;
use crate::{FleetView, counted, cut, rows::ListItem};
use api::v1::Health;
use model::{ConfigStanding, HostConfig, HostRunState, Name, ObjectKind};

const UNLOCK: &str = "as root there, run `touch /var/lib/muster-agent/allow-managed && systemctl restart muster-agent`; or take it out of the selection";

impl<'a> FleetView<'a> {
    pub(super) fn of_host_configs(self) -> Vec<ProblemGroup<'a>> {
        let all = self.state.host_configs(self.tenant);
        all.flat_map(|(name, _)| self.of_host_config(name)).collect()
    }

    fn of_host_config(self, name: &Name) -> Vec<ProblemGroup<'a>> {
        let (state, tenant, operation) =
            (self.state, self.tenant, HostConfig::operation_name(name));
        let key = (tenant.clone(), ObjectKind::Operation, operation.clone());
        let is_halted = state.objects.get(&key).is_some_and(|row| {
            state.runs_in(tenant, row.meta.uid, HostRunState::Failed).next().is_some()
        });
        let group = |kind: &str, health| ProblemGroup {
            is_dated: false,
            ..ProblemGroup::new(format!("operations/{operation}/{kind}"), health, self.now)
        };
        let mut blocked = group("blocked", Health::Degraded);
        let mut locked = group("locked", Health::Degraded);
        let mut held = group("held", Health::Failing);
        let note = |found: &mut ProblemGroup<'a>, host: &'a model::Host, text: &str| {
            found.add(self, ListItem::Host(host), self.now);
            if found.text.is_empty() && !found.cases.is_empty() {
                found.text = format!("{}: {}", host.meta.name, cut(text, 400));
            }
        };
        let retry =
            format!("correct the configuration, or run `muster retry operation {operation}`");
        for (host, standing) in state.config_standings(tenant, name) {
            let is_held = || state.awaited_config(tenant, host).as_ref() == Some(name);
            match standing {
                ConfigStanding::Blocked(reason) if is_held() => note(&mut held, host, &reason),
                ConfigStanding::Blocked(reason) => note(&mut blocked, host, &reason),
                ConfigStanding::Due if is_halted && host.present_run().is_none() && is_held() => {
                    note(&mut held, host, &retry);
                }
                ConfigStanding::Locked => note(&mut locked, host, UNLOCK),
                _ => {}
            }
        }
        let hosts = |found: &ProblemGroup<'_>, noun: &str| counted(found.cases.len(), noun);
        blocked.title = format!("Configuration {name} is blocked on {}", hosts(&blocked, "host"));
        locked.title = format!("Configuration {name} selects {}", hosts(&locked, "locked host"));
        held.title =
            format!("Configuration {name} keeps all jobs from {}", hosts(&held, "new host"));
        [blocked, locked, held].into_iter().filter(|found| !found.cases.is_empty()).collect()
    }
}
