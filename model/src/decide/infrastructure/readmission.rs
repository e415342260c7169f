//! Requests and approvals of hosts whose certificate has expired.

use crate::decide::{Decided, Decision, done};
use crate::{Contact, Digest, Event, Host, Name, Readmission, Rejection, rejection::Code};

impl Decision<'_> {
    /// Changes nothing while the host waits or has an approval, so that an agent may ask again and again.
    pub(super) fn request_readmission(&mut self, at: (&Name, &Name), agent_key: Digest) -> Decided {
        let (host, now) = (at.1, self.context.time);
        self.need_machine(at, agent_key)?;
        let row = self.need_lasting_host(at)?;
        if matches!(row.contact, Contact::Connected { .. }) {
            let message = format!("host {host} is still in contact with another certificate");
            return Err(Code::HostConnected.reject(message).at("host"));
        }
        let is_new = row.awaits_readmission().is_none() && !row.is_readmitted(now);
        self.store_readmission(
            at,
            is_new.then_some(Readmission { asked_at: now, approved_until: None }),
        )
    }

    /// Approves only a request that exists, so that no approval waits for the thief of a machine.
    pub(super) fn approve_readmission(&mut self, at: (&Name, &Name)) -> Decided {
        let (row, now) = (self.need_lasting_host(at)?, self.context.time);
        let approved_until = Some(now.plus_ms(Readmission::APPROVAL_MS));
        let waiting = row.readmission.0.filter(|_| !row.is_readmitted(now));
        self.store_readmission(at, waiting.map(|own| Readmission { approved_until, ..own }))
    }

    /// The host; rejected if it is distrusted or being deleted.
    fn need_lasting_host(&self, (tenant, host): (&Name, &Name)) -> Result<&Host, Rejection> {
        let row = self.need_trusted_host(tenant, host)?;
        if row.meta.deletion.is_some() {
            return Err(Code::HostDeleted
                .reject(format!("host {host} is being deleted"))
                .at("host"));
        }
        Ok(row)
    }

    fn store_readmission(
        &mut self,
        (tenant, host): (&Name, &Name),
        changed: Option<Readmission>,
    ) -> Decided {
        if let Some(readmission) = changed {
            let (tenant, host) = (tenant.clone(), host.clone());
            self.emit(Event::ReadmissionStored { tenant, host, readmission });
        }
        done(format!("tenants/{tenant}/hosts/{host}"), changed.is_some())
    }
}
