//! The secrets that control sent for this host's jobs.
//!
//! They are in memory, and encrypted in a file, so that jobs start after a reboot without a link. The key follows
//! from the agent's own private key. A secret that is marked `memory_only` is not in the file.

mod masks;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use api::v1;
use identity::{Entropy, Mask, SealingKey, Secret};
use model::{Name, Revision, Workload, fixed_secrets};
use storage::Disk;

/// Maximum size of a secret that an operator put on this host, in bytes.
const PLACED_BYTES_MAX: u64 = 64 << 10;
/// Maximum size of the file, in bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// The file's place, which its key checks.
const PLACE: &str = "secrets";

type Value = Secret<Vec<u8>>;

/// A secret, as far as jobs here name its keys.
#[derive(Default)]
struct CachedSecret {
    /// By key. A previous value is under `KEY@UNTIL`: jobs get it if their spec is older than that revision. One
    /// that only this host has kept is under `KEY=SPEC`, for the jobs of that spec.
    values: BTreeMap<String, Value>,
    /// The previous values in control's last message. A rollback may order their spec, and does not send them again.
    offered: BTreeSet<String>,
    memory_only: bool,
}

impl CachedSecret {
    /// The entry that jobs of this spec get for a key.
    fn entry(&self, key: &str, spec_revision: Revision) -> String {
        let until =
            |entry: &String| entry.strip_prefix(key)?.strip_prefix('@')?.parse::<u64>().ok();
        let then =
            self.values.keys().filter_map(until).filter(|until| spec_revision.0 < *until).min();
        let kept =
            Some(format!("{key}={spec_revision}")).filter(|own| self.values.contains_key(own));
        kept.or(then.map(|until| format!("{key}@{until}"))).unwrap_or_else(|| key.to_owned())
    }
}

/// The file's content: values in hexadecimal by secret and key.
type Saved = BTreeMap<String, BTreeMap<String, String>>;

/// The secrets of this host.
pub(crate) struct HostSecrets<D: Disk> {
    disk: D,
    data: PathBuf,
    key: Arc<SealingKey>,
    entropy: Arc<dyn Entropy>,
    known: Mutex<BTreeMap<String, CachedSecret>>,
    /// The masks that were built for logs, by job. `None` while the host lacks a value that the job has.
    masks: Mutex<BTreeMap<String, Option<Mask>>>,
    /// Held while the file is written.
    saving: tokio::sync::Mutex<()>,
}

impl<D: Disk> HostSecrets<D> {
    /// Reads the file. Without the key that encrypted it, control has to send the secrets again.
    pub(crate) async fn open(
        disk: D,
        data: PathBuf,
        (key, entropy): (Arc<SealingKey>, Arc<dyn Entropy>),
    ) -> Self {
        let (known, masks, saving) = Default::default();
        let secrets = Self { disk, data, key, entropy, known, masks, saving };
        if let Ok(sealed) = secrets.disk.read_file(&secrets.path(), FILE_BYTES_MAX).await {
            let saved = secrets.key.open(PLACE, &sealed);
            let saved = saved.and_then(|text| serde_json::from_slice::<Saved>(text.expose()).ok());
            let known = |values: BTreeMap<String, String>| {
                let value =
                    |(key, text)| Some((key, Secret::new(hex::decode::<String>(text).ok()?)));
                CachedSecret {
                    values: values.into_iter().filter_map(value).collect(),
                    ..Default::default()
                }
            };
            match saved {
                Some(saved) => {
                    let all = saved.into_iter().map(|(name, values)| (name, known(values)));
                    *secrets.lock() = all.collect();
                }
                None => tracing::info!(
                    "the control plane has to resend the secrets of this host's jobs"
                ),
            }
        }
        secrets
    }

    fn path(&self) -> PathBuf {
        self.data.join("secrets.sealed")
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, CachedSecret>> {
        storage::lock(&self.known)
    }

    /// Keeps the values of a good workload that `sent` is about to replace. Control drops its own previous values when a
    /// rollout ends, which may be before this host returns.
    pub(crate) fn keep_for(
        &self,
        env: &BTreeMap<String, model::Value>,
        spec_revision: Revision,
        sent: &v1::HostSecrets,
    ) {
        let mut all = self.lock();
        for (name, key) in fixed_secrets(env) {
            if let Some(secret) = sent.secrets.iter().find(|secret| secret.name == name.as_str())
                && let Some(known) = all.get_mut(name.as_str())
                && known.entry(key, spec_revision) == key
                && let Some(before) = known.values.get(key).cloned()
                && secret.values.get(key).is_some_and(|value| before.expose()[..] != value[..])
            {
                known.values.insert(format!("{key}={spec_revision}"), before);
            }
        }
    }

    /// Keeps the present values of these workloads, whatever control sends later.
    pub(crate) async fn pin(&self, workloads: &[Arc<Workload>]) {
        let mut is_file_old = false;
        for workload in workloads {
            let mut all = self.lock();
            for (name, key) in fixed_secrets(&workload.env) {
                let Some(known) = all.get_mut(name.as_str()) else { continue };
                let value = known.values.get(&known.entry(key, workload.spec_revision)).cloned();
                let Some(value) = value else { continue };
                let entry = format!("{key}={}", workload.spec_revision);
                is_file_old |= known.values.insert(entry, value).is_none();
            }
        }
        if is_file_old {
            self.save().await;
        }
    }

    /// Gives the version before an update the values with which its successor runs.
    pub(crate) async fn pass_on(&self, successor: &Workload, earlier: &Workload) {
        let mut is_file_old = false;
        for (name, key) in fixed_secrets(&earlier.env) {
            let mut all = self.lock();
            let Some(known) = all.get_mut(name.as_str()) else { continue };
            let of = |own: &Workload| known.values.get(&known.entry(key, own.spec_revision));
            let is_shared = fixed_secrets(&successor.env).any(|own| own == (name, key));
            let next = of(successor).filter(|next| {
                is_shared && of(earlier).is_none_or(|own| own.expose() != next.expose())
            });
            let Some(next) = next.cloned() else { continue };
            known.values.insert(format!("{key}={}", earlier.spec_revision), next);
            is_file_old = true;
        }
        if is_file_old {
            self.save().await;
        }
    }

    /// Whether another spec would give a workload other values.
    pub(crate) fn differ(&self, workload: &Workload, other: Revision) -> bool {
        let all = self.lock();
        fixed_secrets(&workload.env).any(|(name, key)| {
            let known = all.get(name.as_str());
            let value = |spec| Some(known?.values.get(&known?.entry(key, spec))?.expose());
            value(other).is_some_and(|next| value(workload.spec_revision) != Some(next))
        })
    }

    /// Adds values that control sent. Others stay: the version before may still need them.
    pub(crate) async fn receive(&self, sent: v1::HostSecrets) {
        let mut is_file_old = false;
        for v1::HostSecret { name, values, memory_only, previous } in sent.secrets {
            let previous = Vec::from_iter(
                previous.into_iter().map(|old| (format!("{}@{}", old.key, old.until), old.value)),
            );
            let mut all = self.lock();
            let new = || CachedSecret { memory_only, ..Default::default() };
            let known = all.entry(name).or_insert_with(new);
            is_file_old |= known.memory_only != memory_only;
            known.memory_only = memory_only;
            known.offered = previous.iter().map(|(entry, _)| entry.clone()).collect();
            for (key, value) in values.into_iter().chain(previous) {
                if known.values.get(&key).is_none_or(|before| *before.expose() != value) {
                    is_file_old |= !memory_only;
                    known.values.insert(key, Secret::new(value.to_vec()));
                }
            }
        }
        if is_file_old {
            self.save().await;
        }
    }

    /// Forgets the values that no job needs any more. `named` has secret, key and the revision of the job's spec.
    pub(crate) async fn retain(&self, named: &BTreeSet<(&str, &str, Revision)>) {
        let mut is_file_old = false;
        self.lock().retain(|name, known| {
            // These are the values of `masks`.
            if name.contains('/') {
                return true;
            }
            let before = known.values.len();
            let own = named.iter().filter(|(secret, ..)| secret == name);
            // The current value stays too: control does not send it again when the rollout arrives.
            let needed =
                own.flat_map(|(_, key, revision)| [known.entry(key, *revision), (*key).to_owned()]);
            let mut needed: BTreeSet<String> = needed.collect();
            if !needed.is_empty() {
                needed.extend(known.offered.iter().cloned());
            }
            known.values.retain(|entry, _| needed.contains(entry));
            is_file_old |= !known.memory_only && known.values.len() != before;
            !known.values.is_empty()
        });
        if is_file_old {
            self.save().await;
        }
    }

    async fn save(&self) {
        let _turn = self.saving.lock().await;
        let saved: Saved = {
            let known = self.lock();
            let lasting = known.iter().filter(|(_, known)| !known.memory_only);
            let text = |(key, value): (&String, &Value)| (key.clone(), hex::encode(value.expose()));
            let all = lasting
                .map(|(name, secret)| (name.clone(), secret.values.iter().map(text).collect()));
            all.collect()
        };
        let text = Secret::new(serde_json::to_vec(&saved).unwrap_or_default());
        let sealed = match self.key.seal(PLACE, text.expose(), &*self.entropy) {
            Ok(sealed) => sealed,
            Err(error) => return tracing::warn!(%error, "could not encrypt the secrets"),
        };
        if let Err(error) = self.disk.replace_file(&self.path(), sealed.into()).await {
            tracing::warn!(%error, "could not save the secrets: after a reboot, jobs need a connection to the control plane");
        }
    }

    /// All values.
    pub(crate) fn values(&self) -> Vec<Value> {
        self.lock().values().flat_map(|known| known.values.values().cloned()).collect()
    }

    /// The value of a key for jobs of a spec. An operator's own file on this host, `secrets/NAME/KEY`, comes first.
    pub(crate) async fn value(
        &self,
        name: &Name,
        key: &str,
        spec_revision: Revision,
    ) -> Option<Value> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if !key.is_empty() && !key.starts_with('.') && key.chars().all(plain) {
            let path = self.data.join("secrets").join(name.as_str()).join(key);
            if let Ok(placed) = self.disk.read_file(&path, PLACED_BYTES_MAX).await {
                return Some(Secret::new(placed.to_vec()));
            }
        }
        let all = self.lock();
        let known = all.get(name.as_str())?;
        known.values.get(&known.entry(key, spec_revision)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use identity::{SealingKeys, SystemEntropy};
    use storage::disk::real::{RealDisk, RealDiskConfig};

    use super::*;

    const MARKER: &[u8] = b"q7XvMarker";

    async fn open(folder: &std::path::Path, owner: &[u8]) -> HostSecrets<RealDisk> {
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let key = Arc::new(SealingKeys::of(owner).key(&[]));
        HostSecrets::open(disk, folder.to_owned(), (key, Arc::new(SystemEntropy::new()))).await
    }

    async fn value(secrets: &HostSecrets<RealDisk>, name: &str, key: &str) -> Option<Vec<u8>> {
        Some(secrets.value(&Name::new(name).unwrap(), key, Revision(9)).await?.expose().clone())
    }

    fn sent(name: &str, memory_only: bool) -> v1::HostSecrets {
        let values = [("key".to_owned(), MARKER.into())].into();
        v1::HostSecrets {
            secrets: vec![v1::HostSecret {
                name: name.into(),
                values,
                memory_only,
                previous: Vec::new(),
            }],
        }
    }

    #[tokio::test]
    async fn secrets_outlive_a_restart_encrypted_or_not_at_all() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = open(folder.path(), b"machine").await;
        secrets.receive(sent("lasting", false)).await;
        secrets.receive(sent("passing", true)).await;
        assert_eq!(value(&secrets, "passing", "key").await.as_deref(), Some(MARKER));
        let file = std::fs::read(folder.path().join("secrets.sealed")).unwrap();
        let text = hex::encode(MARKER);
        for plain in [MARKER, text.as_bytes(), b"lasting"] {
            assert!(!file.windows(plain.len()).any(|bytes| bytes == plain));
        }

        let secrets = open(folder.path(), b"machine").await;
        let values = [("other-key".to_owned(), MARKER.into())].into();
        let more = v1::HostSecret { name: "lasting".into(), values, ..Default::default() };
        secrets.receive(v1::HostSecrets { secrets: vec![more] }).await;
        secrets.retain(&[("lasting", "key", Revision(9))].into()).await;
        assert_eq!(value(&secrets, "lasting", "other-key").await, None, "no job names it");
        assert_eq!(value(&secrets, "lasting", "key").await.as_deref(), Some(MARKER));
        assert_eq!(value(&secrets, "lasting", "other").await, None);
        assert_eq!(value(&secrets, "passing", "key").await, None);
        let other = open(folder.path(), b"another machine").await;
        assert_eq!(value(&other, "lasting", "key").await, None);

        secrets.retain(&BTreeSet::new()).await;
        let secrets = open(folder.path(), b"machine").await;
        assert_eq!(value(&secrets, "lasting", "key").await, None, "no job names it any more");
    }

    #[tokio::test]
    async fn older_spec_gets_the_previous_value_also_after_a_reboot() {
        let folder = tempfile::tempdir().unwrap();
        let mut changed = sent("db", false);
        let previous =
            v1::PreviousSecretValue { key: "key".into(), until: 10, value: "before".into() };
        changed.secrets[0].previous.push(previous);
        open(folder.path(), b"machine").await.receive(changed).await;
        let secrets = open(folder.path(), b"machine").await;
        secrets.retain(&[("db", "key", Revision(9))].into()).await;
        assert_eq!(value(&secrets, "db", "key").await.as_deref(), Some(&b"before"[..]));
        let newer = secrets.value(&Name::new("db").unwrap(), "key", Revision(10)).await;
        assert_eq!(newer.unwrap().expose(), MARKER);
        secrets.retain(&[("db", "key", Revision(10))].into()).await;
        assert_eq!(
            value(&secrets, "db", "key").await.as_deref(),
            Some(MARKER),
            "no job needs the other"
        );
    }

    #[tokio::test]
    async fn previous_value_stays_for_a_rollback_while_control_has_it() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = open(folder.path(), b"machine").await;
        for (is_kept, wanted) in [(true, &b"before"[..]), (false, MARKER)] {
            let mut message = sent("db", false);
            let old =
                v1::PreviousSecretValue { key: "key".into(), until: 10, value: "before".into() };
            message.secrets[0].previous.extend(is_kept.then_some(old));
            secrets.receive(message).await;
            secrets.retain(&[("db", "key", Revision(10))].into()).await;
            assert_eq!(value(&secrets, "db", "key").await.as_deref(), Some(wanted));
        }
    }

    #[tokio::test]
    async fn good_version_keeps_a_value_that_control_has_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = open(folder.path(), b"machine").await;
        secrets.receive(sent("db", false)).await;
        let (name, (file, path)) = (Name::new("db").unwrap(), Default::default());
        let named = model::Value::SecretRef { name: name.clone(), key: "key".into(), file, path };
        let mut changed = sent("db", false);
        changed.secrets[0].values.insert("key".into(), "next".into());
        let env = BTreeMap::from([("PASSWORD".to_owned(), named)]);
        secrets.keep_for(&env, Revision(9), &changed);
        secrets.receive(changed).await;
        secrets.retain(&[("db", "key", Revision(9))].into()).await;
        let secrets = open(folder.path(), b"machine").await;
        assert_eq!(value(&secrets, "db", "key").await.as_deref(), Some(MARKER));
        assert_eq!(secrets.value(&name, "key", Revision(10)).await.unwrap().expose(), b"next");

        // The version before an update gets the value once its successor has run with it.
        let [earlier, successor] = [9, 10].map(|revision| {
            let order = crate::executor::tests::order("web", 0);
            let spec_revision = Revision(revision);
            Workload { spec_revision, env: env.clone(), ..(*order.scheduled.workload).clone() }
        });
        secrets.pass_on(&successor, &earlier).await;
        let secrets = open(folder.path(), b"machine").await;
        assert_eq!(value(&secrets, "db", "key").await.as_deref(), Some(&b"next"[..]));
    }

    #[tokio::test]
    async fn a_file_that_an_operator_placed_comes_first() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = open(folder.path(), b"machine").await;
        secrets.receive(sent("db", false)).await;
        std::fs::create_dir_all(folder.path().join("secrets/db")).unwrap();
        std::fs::write(folder.path().join("secrets/db/key"), "placed").unwrap();
        std::fs::write(folder.path().join("secrets/outside"), "outside").unwrap();
        assert_eq!(value(&secrets, "db", "key").await.as_deref(), Some(&b"placed"[..]));
        assert_eq!(value(&secrets, "db", "../outside").await, None);
    }
}
