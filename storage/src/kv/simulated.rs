//! A [`Kv`] in memory with the crash behaviour of a log-structured engine.
//!
//! Batches are visible at once and durable after a sync, which takes virtual time. A crash keeps
//! the durable map and a prefix of the unsynced batches, and may leave a store that does not open,
//! because the real engine often does that. Handles belong to one run of the machine, as with
//! `SimulatedDisk`.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;

use crate::disk::simulated::CrashLoss;
use crate::fault::Fault;
use crate::keyspace::KeyPrefix;
use crate::kv::{Batch, Kv, KvFactory, Row, VisitRow};
use crate::lock;
use crate::rng::Rng;

/// The settings of a [`SimulatedKvFactory`].
#[derive(Debug, Clone, Default)]
pub struct SimulatedKvConfig {
    /// Seed of all random decisions.
    pub seed: u64,
    /// Shortest and longest time of a sync, microseconds of tokio time. Both 0: no time passes.
    pub sync_us: (u64, u64),
    /// Syncs in a million that fail; their batches stay unsynced.
    pub sync_errors_per_million: u32,
    /// Power cuts in a million that leave a store that does not open.
    pub wrecks_per_million: u32,
}

type Map = BTreeMap<Vec<u8>, Bytes>;

struct Engine {
    config: SimulatedKvConfig,
    rng: Rng,
    live: Map,
    durable: Map,
    /// Unsynced batches, oldest first.
    unsynced: Vec<Batch>,
    applied: u64,
    life: u64,
    wrecked: bool,
    /// The space whose rows cannot be read.
    damaged: Option<KeyPrefix>,
    set_aside: u64,
    /// Batches and syncs that succeed before the disk is full.
    writes_left: Option<u64>,
}

/// A simulated store: opens it and crashes it.
#[derive(Clone)]
pub struct SimulatedKvFactory {
    engine: Arc<Mutex<Engine>>,
}

/// A simulated store, as used by one run of its machine.
#[derive(Clone)]
pub struct SimulatedKv {
    engine: Arc<Mutex<Engine>>,
    life: u64,
}

const PLACE: &str = "simulated store";
const STORE: &str = "store";

impl SimulatedKvFactory {
    /// An empty store.
    pub fn new(config: SimulatedKvConfig) -> SimulatedKvFactory {
        let engine = Engine {
            rng: Rng::new(config.seed),
            config,
            live: Map::new(),
            durable: Map::new(),
            unsynced: Vec::new(),
            applied: 0,
            life: 0,
            wrecked: false,
            damaged: None,
            set_aside: 0,
            writes_left: None,
        };
        SimulatedKvFactory { engine: Arc::new(Mutex::new(engine)) }
    }

    /// Ends this run of the machine: every handle fails from now on, and `loss` happens.
    pub fn crash(&self, loss: CrashLoss) {
        let mut engine = lock(&self.engine);
        let engine = &mut *engine;
        engine.life += 1;
        engine.writes_left = None;
        let unsynced = engine.unsynced.len() as u64;
        let kept = match loss {
            CrashLoss::Nothing => return,
            CrashLoss::Unsynced => 0,
            CrashLoss::Prefix | CrashLoss::Torn | CrashLoss::Subset => {
                engine.rng.below(unsynced + 1)
            }
        };
        engine.promote(kept as usize);
        engine.unsynced.clear();
        engine.live = engine.durable.clone();
        let rate = engine.config.wrecks_per_million;
        engine.wrecked |= engine.rng.chance(rate);
    }

    /// Flips one bit of a row of the state, in its visible and in its durable value; `place`
    /// selects the row. False if there is none.
    pub fn flip_bit(&self, place: u64) -> bool {
        let mut engine = lock(&self.engine);
        let (from, to) = KeyPrefix::State.bounds();
        let rows = engine.live.range(from..to).filter(|(_, value)| !value.is_empty());
        let keys: Vec<Vec<u8>> = rows.map(|(key, _)| key.clone()).collect();
        let Some(key) = keys.get(place as usize % keys.len().max(1)) else { return false };
        let engine = &mut *engine;
        for map in [&mut engine.live, &mut engine.durable] {
            let Some(value) = map.get_mut(key) else { continue };
            let mut bytes = value.to_vec();
            let (at, bit) = ((place >> 16) as usize % bytes.len().max(1), (place >> 8) % 8);
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << bit;
            }
            *value = Bytes::from(bytes);
        }
        true
    }

    /// Damages the rows of a space; only a read of such a row finds it.
    pub fn damage(&self, space: KeyPrefix) {
        lock(&self.engine).damaged = Some(space);
    }

    /// Lets the disk be full after this many more batches and syncs, until the next crash.
    pub fn fill_disk_after(&self, writes: u64) {
        lock(&self.engine).writes_left = Some(writes);
    }

    /// Damages the store so that it does not open until it is set aside.
    pub fn wreck(&self) {
        lock(&self.engine).wrecked = true;
    }
}

impl KvFactory for SimulatedKvFactory {
    type Kv = SimulatedKv;

    fn place(&self) -> PathBuf {
        PLACE.into()
    }

    fn open(&self) -> Result<SimulatedKv, Fault> {
        let mut engine = lock(&self.engine);
        if engine.wrecked {
            return Err(Fault::corrupt(STORE, Path::new(PLACE), 0, "torn page"));
        }
        engine.life += 1;
        Ok(SimulatedKv { engine: self.engine.clone(), life: engine.life })
    }

    fn set_aside(&self) -> Result<String, Fault> {
        let mut engine = lock(&self.engine);
        engine.life += 1;
        (engine.wrecked, engine.damaged) = (false, None);
        engine.live.clear();
        engine.durable.clear();
        engine.unsynced.clear();
        engine.set_aside += 1;
        Ok(format!("{PLACE}.aside-{}", engine.set_aside))
    }
}

impl Engine {
    /// Counts a batch or a sync; fails once the disk is full.
    fn count_write(&mut self, attempted: &'static str) -> Result<(), Fault> {
        if self.writes_left == Some(0) {
            return Err(Fault::Full { attempted, path: PLACE.into() });
        }
        self.writes_left = self.writes_left.map(|left| left - 1);
        Ok(())
    }

    fn promote(&mut self, batches: usize) {
        for batch in self.unsynced.drain(..batches) {
            change(&mut self.durable, batch);
        }
    }

    /// Fails for a damaged row.
    fn check(&self, key: &[u8]) -> Result<(), Fault> {
        match self.damaged {
            Some(space) if key.first() == Some(&(space as u8)) => {
                Err(Fault::corrupt(STORE, Path::new(PLACE), 0, "damaged page"))
            }
            _ => Ok(()),
        }
    }
}

fn change(map: &mut Map, batch: Batch) {
    for (key, value) in batch.into_changes() {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

impl SimulatedKv {
    fn with<T>(
        &self,
        attempted: &'static str,
        work: impl FnOnce(&mut Engine) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut engine = lock(&self.engine);
        if engine.life != self.life {
            return Err(fault(attempted, "the machine is off"));
        }
        let answer = work(&mut engine);
        // The engine records damage that it finds itself, not damage that its caller finds in a
        // row.
        engine.wrecked |= matches!(answer, Err(Fault::Corrupt { what: STORE, .. }));
        answer
    }
}

fn fault(attempted: &'static str, said: &str) -> Fault {
    Fault::io(attempted, Path::new(PLACE), io::Error::other(said))
}

impl Kv for SimulatedKv {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.with("read", |engine| {
            engine.check(key)?;
            Ok(engine.live.get(key).cloned())
        })
    }

    fn range(&self, from: &[u8], to: &[u8], rows_max: usize) -> Result<Vec<Row>, Fault> {
        if from >= to {
            return Ok(Vec::new());
        }
        self.with("read", |engine| {
            let rows = engine.live.range(from.to_vec()..to.to_vec()).take(rows_max);
            rows.map(|(key, value)| {
                engine.check(key)?;
                Ok((key.clone(), value.clone()))
            })
            .collect()
        })
    }

    fn visit(&self, from: &[u8], to: &[u8], show: &mut VisitRow<'_>) -> Result<(), Fault> {
        if from >= to {
            return Ok(());
        }
        self.with("read", |engine| {
            for (key, value) in engine.live.range(from.to_vec()..to.to_vec()) {
                engine.check(key)?;
                if show(key, value)?.is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, Fault> {
        if from >= to {
            return Ok(None);
        }
        self.with("read", |engine| {
            let row = engine.live.range(from.to_vec()..to.to_vec()).next_back();
            row.map(|(key, _)| engine.check(key)).transpose()?;
            Ok(row.map(|(key, value)| (key.clone(), value.clone())))
        })
    }

    fn apply(&self, batch: Batch) -> Result<(), Fault> {
        self.with("write", |engine| {
            engine.count_write("write")?;
            change(&mut engine.live, batch.clone());
            engine.unsynced.push(batch);
            engine.applied += 1;
            Ok(())
        })
    }

    fn mark_corrupt(&self, why: &Fault) {
        tracing::error!(%why, "a store is damaged: the next start sets it aside");
        // A handle of an earlier run has no effect.
        drop(self.with("mark", |engine| {
            engine.wrecked = true;
            Ok(())
        }));
    }

    fn sync(&self) -> impl Future<Output = Result<(), Fault>> + Send + 'static {
        let kv = self.clone();
        // The sync covers the batches at the time of the call, not when its future runs.
        let begun = kv.with("sync", |engine| {
            engine.count_write("sync")?;
            let (low, high) = engine.config.sync_us;
            let pause = if high == 0 { 0 } else { engine.rng.between(low, high) };
            Ok((engine.applied, Duration::from_micros(pause)))
        });
        async move {
            let (upto, pause) = begun?;
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            kv.with("sync", |engine| {
                let rate = engine.config.sync_errors_per_million;
                if engine.rng.chance(rate) {
                    return Err(fault("sync", "input/output error"));
                }
                // Batches applied since the call stay unsynced.
                let later = (engine.applied - upto) as usize;
                engine.promote(engine.unsynced.len().saturating_sub(later));
                Ok(())
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::open_or_set_aside;

    fn batch(number: u64) -> Batch {
        let mut batch = Batch::new();
        // Two rows that must always have the same value.
        batch.put("a", number.to_be_bytes().to_vec());
        batch.put(format!("b{number}"), "");
        batch
    }

    #[tokio::test(start_paused = true)]
    async fn power_cut_keeps_a_prefix_of_batches_with_all_that_were_synced() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let home = SimulatedKvFactory::new(SimulatedKvConfig {
                seed,
                sync_us: (100, 2000),
                ..SimulatedKvConfig::default()
            });
            let kv = home.open().unwrap();
            let (mut applied, mut synced) = (0, 0);
            for _ in 0..rng.below(30) {
                applied += 1;
                kv.apply(batch(applied)).unwrap();
                if rng.below(5) == 0 {
                    kv.sync().await.unwrap();
                    synced = applied;
                }
            }
            home.crash(CrashLoss::Prefix);
            assert!(kv.apply(batch(0)).is_err(), "the old handle is dead");
            let kv = home.open().unwrap();
            let last = kv.get(b"a").unwrap();
            let last = last.map_or(0, |row| u64::from_be_bytes(row[..].try_into().unwrap()));
            assert!((synced..=applied).contains(&last), "{last} of {synced}..={applied}");
            let rows = kv.range(b"b", b"c", usize::MAX).unwrap();
            assert_eq!(rows.len() as u64, last);
        }
    }

    #[test]
    fn power_cut_a_wrecked_store_is_set_aside_and_a_held_one_is_not() {
        let home = SimulatedKvFactory::new(SimulatedKvConfig::default());
        home.open().unwrap().apply(batch(1)).unwrap();
        let opened = open_or_set_aside(&home).unwrap();
        assert!(opened.set_aside.is_none());
        assert!(opened.kv.get(b"a").unwrap().is_some());
        home.wreck();
        let opened = open_or_set_aside(&home).unwrap();
        assert!(opened.set_aside.is_some_and(|(fault, _)| fault.is_corrupt()));
        assert_eq!(opened.kv.get(b"a").unwrap(), None);
    }
}
