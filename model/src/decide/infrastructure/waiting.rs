//! Approves waiting machines, and removes their rows.

use crate::decide::{Decided, Decision, done};
use crate::{
    CLAIM, Draft, Event, Host, Name, Rejection, SERIAL, UUID,
    infrastructure::waiting::{OF_REQUEST, SUCCESSOR},
    rejection::Code,
};

fn refusal(field: &str, message: String, remedy: String) -> Rejection {
    Rejection { remedy, ..Code::HostEnrolled.reject(message).at(field) }
}

impl Decision<'_> {
    /// Approves a new machine, the one that asks for a registered host, or a host with an expired certificate.
    pub(super) fn approve_host(
        &mut self,
        (tenant, host): (&Name, &Name),
        target: Option<&Name>,
        site: Option<&Name>,
    ) -> Decided {
        if self.is_before(18) {
            return self.approve_readmission((tenant, host));
        }
        let row = self.need_trusted_host(tenant, host)?.clone();
        let target = target.filter(|target| *target != host);
        if row.waiting_key().is_some() {
            let proposed = self.state.registered_as(tenant, &row.reported_machine());
            let target = target.or(proposed.map(|found| &found.meta.name)).unwrap_or(host).clone();
            return self.give_machine((tenant, &target), &row, site);
        }
        if let Some(target) = target {
            let message =
                format!("{host} is no waiting machine, so it cannot become host {target}");
            return Err(refusal("host", message, "choose one from `muster get hosts`".to_owned()));
        }
        if let Some(waiting) = self.only_candidate(tenant, &row)? {
            return self.give_machine((tenant, host), &waiting, site);
        }
        if !row.awaits_approval() && site.is_none() {
            return self.approve_readmission((tenant, host));
        }
        self.approve_readmission((tenant, host))?;
        let mut draft = row.draft();
        draft.annotations.retain(|key, _| !OF_REQUEST.contains(&key.as_str()));
        self.apply_host(tenant, &draft, site.or(row.site.as_ref()), row.zone.as_ref())
    }

    fn only_candidate(&self, tenant: &Name, row: &Host) -> Result<Option<Host>, Rejection> {
        if !row.is_vacant() {
            return Ok(None);
        }
        let (host, candidates) = (&row.meta.name, self.state.candidates_for(tenant, row));
        let remedy = format!(
            "compare the codes in `muster get hosts`, and run `muster host approve MACHINE --as {host}`"
        );
        match candidates.as_slice() {
            [] => Ok(None),
            // The barred machine has the host's name and identifiers, and may still have a token.
            [only] if row.is_waiting_for_machine() => {
                let machine = &only.meta.name;
                let message = format!("{machine} may be the barred machine of host {host}");
                Err(refusal("host", message, remedy))
            }
            [only] => Ok(Some(Host::clone(only))),
            [first, second, ..] => {
                let (number, first, second) =
                    (candidates.len(), &first.meta.name, &second.meta.name);
                let message = format!(
                    "{number} machines ask to be host {host}, such as {first} and {second}"
                );
                Err(refusal("host", message, remedy))
            }
        }
    }

    /// Binds a host, which need not exist, to the key of a waiting machine.
    pub(in crate::decide) fn give_machine(
        &mut self,
        (tenant, host): (&Name, &Name),
        waiting: &Host,
        site: Option<&Name>,
    ) -> Decided {
        let machine = &waiting.meta.name;
        let present = self.state.host(tenant, host).filter(|_| host != machine).cloned();
        if present.as_ref().is_some_and(|row| !row.lacks_machine()) {
            let remedy = format!(
                "choose another name, or run `muster host replace {host} --with {machine}` if that machine is dead"
            );
            return Err(refusal("as_host", format!("host {host} has another machine"), remedy));
        }
        let mut draft = Draft { name: host.clone(), ..waiting.draft() };
        if let Some(row) = &present {
            draft.labels.extend(row.meta.labels.clone());
            draft.annotations.extend(row.meta.annotations.clone());
        }
        draft.annotations.retain(|key, _| {
            !OF_REQUEST.contains(&key.as_str()) && ![SERIAL, UUID].contains(&key.as_str())
        });
        if let Some(key) = waiting.waiting_key() {
            draft.annotations.insert(CLAIM.to_owned(), key.to_string());
            let mark = present.as_ref().and_then(|row| row.successor_mark(key));
            draft.annotations.extend(mark.map(|mark| (SUCCESSOR.to_owned(), mark)));
        }
        if host != machine {
            self.remove_waiting(tenant, machine);
        }
        let reported = waiting.reported_machine();
        draft.annotations.extend(self.state.free_identifiers(tenant, Some(host), &reported));
        let place = present.as_ref().unwrap_or(waiting);
        let site = site.or(place.site.as_ref()).or(waiting.site.as_ref());
        self.apply_host(tenant, &draft, site, place.zone.as_ref().or(waiting.zone.as_ref()))
    }

    /// Removes the row of a machine that is still silent. An approval or a request may have come first.
    pub(super) fn expire_waiting(&mut self, tenant: &Name, host: &Name) -> Decided {
        let now = self.context.time;
        let is_silent = self.state.host(tenant, host).is_some_and(|row| row.is_silent(now));
        if is_silent {
            self.remove_waiting(tenant, host);
        }
        done(format!("tenants/{tenant}/hosts/{host}"), is_silent)
    }

    /// No machine has joined as such a host, so it needs no tombstone.
    pub(in crate::decide) fn remove_waiting(&mut self, tenant: &Name, host: &Name) {
        let cluster = self.state.cluster_of(tenant, host).cloned();
        self.lose_volumes_on(tenant, host);
        self.emit(Event::HostRemoved {
            tenant: tenant.clone(),
            host: host.clone(),
            tombstone: None,
        });
        self.host_left(tenant, cluster);
    }
}
