//! Splits lists into pages that all show one revision.
//!
//! The first page of a list forks the state and caches the fork by revision. The token of the next
//! page contains the revision and the last row shown. Forks expire after `pages.fork_ms`, or
//! earlier when there are more than `pages.forks_max`.
//!
//! A node without the fork can continue the list if its state is still at that revision. Otherwise
//! the page is rejected and the client lists again from the start. Forks share their rows, so a
//! fork costs only the rows changed since.

use crate::{PagesConfig, grpc_status, grpc_status::rejected};
use api::page::{PageCursor, ParsedPage, encode};
use model::{Key, Name, Rejection, Revision, State, VolumeKey};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use storage::lock;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

/// Forks by revision, for further pages. Clones share them.
#[derive(Clone)]
pub struct PageCache {
    config: PagesConfig,
    forks: Arc<Forks>,
}

type Forks = Mutex<BTreeMap<Revision, Fork>>;

struct Fork {
    state: State,
    until: Instant,
}

/// A request for one page of a list.
pub struct PageRequest<'a> {
    /// Number of rows; 0 means the default.
    pub size: i32,
    /// Token from the previous page; empty for the first page.
    pub token: &'a str,
    /// All filters of the list. A token is valid only with the same filters.
    pub filter: String,
}

/// One page: its rows, the token of the next page and the revision.
#[derive(Debug)]
pub struct Page<T> {
    pub rows: Vec<T>,
    pub next: String,
    pub revision: u64,
}

/// The start of a page: a fork, and the last row already shown.
pub struct PageStart {
    state: State,
    after: Option<Key>,
    rows: usize,
    filter: String,
    /// Whether the fork is cached for further pages.
    is_kept: bool,
}

impl PageRequest<'_> {
    /// The revision of the pages before this one.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for an invalid token or number of rows.
    pub fn revision(&self) -> Result<Option<Revision>, Status> {
        Ok(read(self)?.after.map(|cursor| cursor.revision))
    }
}

impl PageStart {
    /// Begins a page of an earlier or a narrowed state. That lacks rows, so it must not serve other lists.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for an invalid token or number of rows.
    pub fn unshared(wanted: &PageRequest<'_>, state: State) -> Result<Self, Status> {
        let ParsedPage { size: rows, after } = read(wanted)?;
        let after = after.map(|cursor| key_of(&cursor.resource)).transpose();
        let after = after.map_err(rejected)?;
        Ok(Self { state, after, rows, filter: wanted.filter.clone(), is_kept: false })
    }

    /// The state that all pages show.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The last row of the previous page.
    pub fn after(&self) -> Option<&Key> {
        self.after.as_ref()
    }
}

impl PageCache {
    pub fn new(config: PagesConfig) -> Self {
        Self { config, forks: Arc::default() }
    }

    /// The fork for a token; `None` for the first page: see [`PageCache::first`]. If the fork is
    /// not cached, `again` returns the current state if it is at the given revision.
    ///
    /// # Errors
    /// OUT_OF_RANGE `PAGE_EXPIRED`; INVALID_ARGUMENT for an invalid token.
    pub fn resume(
        &self,
        wanted: &PageRequest<'_>,
        again: impl FnOnce(Revision) -> Option<State>,
    ) -> Result<Option<PageStart>, Status> {
        let ParsedPage { size: rows, after } = read(wanted)?;
        let Some(PageCursor { revision, resource }) = after else { return Ok(None) };
        let after = key_of(&resource).map_err(rejected)?;
        let state = match self.cached(revision) {
            Some(state) => state,
            None => {
                let state = again(revision).ok_or_else(|| grpc_status::page_expired(revision))?;
                self.cache(state.clone());
                state
            }
        };
        Ok(Some(PageStart {
            state,
            after: Some(after),
            rows,
            filter: wanted.filter.clone(),
            is_kept: true,
        }))
    }

    /// The cached fork of a revision. Each use extends its lifetime.
    fn cached(&self, revision: Revision) -> Option<State> {
        let mut forks = lock(&self.forks);
        let now = Instant::now();
        let fork = forks.get_mut(&revision).filter(|fork| fork.until > now)?;
        fork.until = now + Duration::from_millis(self.config.fork_ms);
        Some(fork.state.clone())
    }

    /// Begins a list on a fork of the state.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for an impossible number of rows.
    pub fn first(&self, wanted: &PageRequest<'_>, state: State) -> Result<PageStart, Status> {
        let rows = read(wanted)?.size;
        Ok(PageStart { state, after: None, rows, filter: wanted.filter.clone(), is_kept: true })
    }

    /// Makes a page from `rows`, which are in order and begin after [`PageStart::after`].
    pub fn page<T>(&self, start: &PageStart, rows: impl Iterator<Item = (Key, T)>) -> Page<T> {
        let mut rows = rows.fuse();
        let page: Vec<(Key, T)> = rows.by_ref().take(start.rows).collect();
        let revision = start.state.globals.revision;
        let last = page.last().and_then(|(key, _)| cursor_of(key));
        let next = match (rows.next(), last) {
            (Some(_more), Some(resource)) => {
                encode(&PageCursor { revision, resource }, &start.filter)
            }
            _ => String::new(),
        };
        if !next.is_empty() && start.after.is_none() && start.is_kept {
            self.cache(start.state.clone());
        }
        let rows = page.into_iter().map(|(_, row)| row).collect();
        Page { rows, next, revision: revision.0 }
    }

    /// Caches a fork, and drops the least recently used one if there are too many.
    fn cache(&self, state: State) {
        let mut forks = lock(&self.forks);
        let until = Instant::now() + Duration::from_millis(self.config.fork_ms);
        let is_first = forks.is_empty();
        forks.insert(state.globals.revision, Fork { state, until });
        while forks.len() > self.config.forks_max {
            let oldest = forks.iter().min_by_key(|(_, fork)| fork.until);
            let Some(revision) = oldest.map(|(revision, _)| *revision) else { return };
            forks.remove(&revision);
        }
        if is_first && !forks.is_empty() {
            tokio::spawn(forget_forks(Arc::downgrade(&self.forks)));
        }
    }
}

/// Drops forks when they expire, until there is none. A fork keeps every row that has changed since.
async fn forget_forks(forks: Weak<Forks>) {
    let sweep = |forks: Arc<Forks>| {
        let (mut forks, now) = (lock(&forks), Instant::now());
        forks.retain(|_, fork| fork.until > now);
        forks.values().map(|fork| fork.until).min()
    };
    while let Some(next) = forks.upgrade().and_then(sweep) {
        sleep_until(next).await;
    }
}

/// The text of a row's key in a page token. The name of a volume lacks the host of its copy.
fn cursor_of(key: &Key) -> Option<String> {
    match key {
        Key::Volume(key) => Some(format!("{}@tenants/{}/volumes/{key}", key.host, key.tenant)),
        Key::Backup(key) => {
            Some(format!("backups {} {} {} {}", key.tenant, key.deployment, key.cluster, key.host))
        }
        _ => api::resource::format(key),
    }
}

fn key_of(cursor: &str) -> Result<Key, Rejection> {
    let names = cursor.strip_prefix("backups ").map(|rest| rest.split(' ').flat_map(Name::new));
    if let Some(Ok([tenant, deployment, cluster, host])) =
        names.map(|all| <[Name; 4]>::try_from(Vec::from_iter(all)))
    {
        return Ok(Key::Backup(model::BackupKey { tenant, deployment, cluster, host }));
    }
    let volume = cursor.split_once('@').and_then(|(host, resource)| {
        let key = api::convert::volume::key_of_resource(resource).ok()?;
        Some(Key::Volume(VolumeKey { host: Name::new(host).ok()?, ..key }))
    });
    volume.map_or_else(|| api::resource::parse("page_token", cursor), Ok)
}

fn read(wanted: &PageRequest<'_>) -> Result<ParsedPage, Status> {
    ParsedPage::read(wanted.size, wanted.token, &wanted.filter).map_err(rejected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn key(name: &str) -> Key {
        Key::Tenant(Name::new(name).unwrap())
    }

    fn list(start: &PageStart) -> impl Iterator<Item = (Key, String)> + use<> {
        let after = start.after().cloned();
        let names = ["a", "b", "c", "d", "e"].into_iter().map(key);
        names.filter(move |key| Some(key) > after.as_ref()).map(|key| {
            let name = api::resource::format(&key).unwrap();
            (key, name)
        })
    }

    fn wanted<'a>(token: &'a str, filter: &str) -> PageRequest<'a> {
        PageRequest { size: 2, token, filter: filter.to_owned() }
    }

    fn state_at(revision: u64) -> State {
        let mut state = State::default();
        state.globals.revision = Revision(revision);
        state
    }

    /// The state is at another revision now.
    fn gone(_: Revision) -> Option<State> {
        None
    }

    #[tokio::test(start_paused = true)]
    async fn another_node_continues_a_list_only_at_the_same_revision() {
        let config = PagesConfig { forks_max: 2, fork_ms: 1_000 };
        let (began, other) = (PageCache::new(config.clone()), PageCache::new(config));
        let start = began.first(&wanted("", "x"), state_at(7)).unwrap();
        let token = began.page(&start, list(&start)).next;
        let at = |now: u64| move |asked| (asked == Revision(now)).then(|| state_at(now));
        let expired = other.resume(&wanted(&token, "x"), at(8)).map(|_| ()).unwrap_err();
        assert_eq!(expired.code(), Code::OutOfRange);
        let start = other.resume(&wanted(&token, "x"), at(7)).unwrap().unwrap();
        let second = other.page(&start, list(&start));
        assert_eq!(
            (second.rows, second.revision),
            (vec!["tenants/c".into(), "tenants/d".into()], 7)
        );
        // The node has cached its own fork now, so its state may change.
        let start = other.resume(&wanted(&second.next, "x"), at(9)).unwrap().unwrap();
        assert_eq!(other.page(&start, list(&start)).rows, ["tenants/e"]);
    }

    #[tokio::test(start_paused = true)]
    async fn all_pages_show_one_revision_until_expiry() {
        let pages = PageCache::new(PagesConfig { forks_max: 2, fork_ms: 1_000 });
        let start = pages.first(&wanted("", "x"), state_at(7)).unwrap();
        let first = pages.page(&start, list(&start));
        assert_eq!((first.rows.len(), first.revision), (2, 7));

        assert!(pages.resume(&wanted(&first.next, "y"), gone).is_err(), "another list's token");
        let start = pages.resume(&wanted(&first.next, "x"), gone).unwrap().unwrap();
        let second = pages.page(&start, list(&start));
        assert_eq!(second.rows, ["tenants/c", "tenants/d"]);
        assert_eq!(second.revision, 7);
        let start = pages.resume(&wanted(&second.next, "x"), gone).unwrap().unwrap();
        let third = pages.page(&start, list(&start));
        assert_eq!((third.rows.len(), third.next.as_str()), (1, ""));

        tokio::time::advance(Duration::from_millis(1_001)).await;
        let expired = pages.resume(&wanted(&second.next, "x"), gone).map(|_| ()).unwrap_err();
        assert_eq!(expired.code(), Code::OutOfRange);
    }

    #[tokio::test(start_paused = true)]
    async fn fork_is_dropped_although_no_further_list_comes() {
        let pages = PageCache::new(PagesConfig { forks_max: 2, fork_ms: 1_000 });
        for revision in 1..=2 {
            let start = pages.first(&wanted("", "x"), state_at(revision)).unwrap();
            pages.page(&start, list(&start));
            assert_eq!(pages.forks.lock().unwrap().len(), 1);
            tokio::time::sleep(Duration::from_millis(1_010)).await;
            assert!(pages.forks.lock().unwrap().is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn least_recently_used_fork_is_dropped_first() {
        let pages = PageCache::new(PagesConfig { forks_max: 2, fork_ms: 1_000 });
        let mut tokens = Vec::new();
        for revision in 1..=3 {
            let start = pages.first(&wanted("", "x"), state_at(revision)).unwrap();
            tokens.push(pages.page(&start, list(&start)).next);
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        let known: Vec<_> =
            tokens.iter().map(|token| pages.resume(&wanted(token, "x"), gone).is_ok()).collect();
        assert_eq!(known, [false, true, true]);
    }
}
