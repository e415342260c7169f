//! The files of a container's name resolution: `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
//!
//! They follow from the host's files and the container's settings. Without settings they are copies. In the host's
//! network, where no name server of muster answers, `hosts` also has the site's names. Executables get that file too.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use model::{Dns, HOST_GATEWAY, extra_host};
use nix::mount::MsFlags;

use super::Container;
use super::mounts::Mounts;
use crate::network::{Attachment, RESOLVER, Site};

const HOSTS: &str = "hosts";
const NAME_FILES: [&str; 3] = [HOSTS, "hostname", "resolv.conf"];
const LOCALHOST: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n";
/// `::1` is not shared with the host, and some programs use only the first address of `localhost`.
const SHARED_LOCALHOST: &str = "127.0.0.1 localhost\n::1 ip6-localhost ip6-loopback\n";
/// The end of each line with a name of the site. It tells them from the lines that a container has added.
const MARK: &str = " # muster\n";
/// A `hosts` that a container has made longer is no longer updated.
const HOSTS_BYTES_MAX: u64 = 4 << 20;

/// The settings of a container that its files depend on.
#[derive(Default)]
struct Settings {
    hostname: Option<String>,
    network: Option<Attachment>,
    extra_hosts: Vec<String>,
    dns: Dns,
}

impl Settings {
    fn of(container: &Container) -> Self {
        Self {
            hostname: container.hostname.clone(),
            network: container.network,
            extra_hosts: container.options.extra_hosts.0.clone(),
            dns: container.options.dns.0.clone(),
        }
    }

    /// The text of one of [`NAME_FILES`]; `None` while it is a copy of a file that cannot be read.
    fn text(&self, name: &str) -> Option<String> {
        let of_host = fs::read_to_string(Path::new("/etc").join(name)).ok();
        match name {
            HOSTS => Some(self.hosts(&of_host.unwrap_or_default())),
            "hostname" => self.hostname.as_ref().map(|name| format!("{name}\n")).or(of_host),
            _ if self.network.is_none() && self.dns == Dns::default() => of_host,
            _ => Some(self.resolv_conf(&of_host.unwrap_or_default())),
        }
    }

    fn hosts(&self, of_host: &str) -> String {
        let mut text = match self.network {
            Some(network) if network.shares_loopback => SHARED_LOCALHOST.to_owned(),
            Some(_) => LOCALHOST.to_owned(),
            None if of_host.contains("localhost") => of_host.to_owned(),
            None => format!("{LOCALHOST}{of_host}"),
        };
        let (own, host) = match self.network {
            Some(Attachment { address, gateway, .. }) => (address, gateway),
            None => (Ipv4Addr::new(127, 0, 1, 1), Ipv4Addr::LOCALHOST),
        };
        let extra = self.extra_hosts.iter().filter_map(|entry| extra_host(entry));
        let extra = extra.map(|(name, address)| match address {
            HOST_GATEWAY => format!("{host} {name}\n"),
            _ => format!("{address} {name}\n"),
        });
        for line in extra.chain(self.hostname.iter().map(|name| format!("{own} {name}\n"))) {
            if !text.ends_with('\n') {
                text.push('\n');
            }
            text.push_str(&line);
        }
        text
    }

    fn resolv_conf(&self, of_host: &str) -> String {
        let lines = |keys: &'static [&'static str]| {
            of_host.lines().filter_map(move |line| {
                let mut words = line.split(['#', ';']).next()?.split_whitespace();
                keys.contains(&words.next()?).then(|| words.map(str::to_owned).collect::<Vec<_>>())
            })
        };
        let or = |own: &[String], of_host: Vec<String>| {
            if own.is_empty() { of_host } else { own.to_vec() }
        };
        let mut servers = or(&self.dns.servers, lines(&["nameserver"]).flatten().collect());
        let mut search =
            or(&self.dns.search, lines(&["search", "domain"]).next_back().unwrap_or_default());
        let mut options = or(&self.dns.options, lines(&["options"]).flatten().collect());
        // As under Docker, a dot stands for no search domain.
        search.retain(|domain| domain != ".");
        if self.network.is_some() {
            servers = vec![RESOLVER.to_string()];
            // A name of the group must be tried before the site's search domains, which may have it too.
            let is_ndots = |option: &String| option.starts_with("ndots:");
            if !self.dns.options.iter().any(is_ndots) {
                options.retain(|option| !is_ndots(option));
                options.push("ndots:0".to_owned());
            }
        }
        let servers = servers.iter().map(|server| format!("nameserver {server}\n"));
        let lists = [("search", search), ("options", options)]
            .into_iter()
            .filter(|(_, list)| !list.is_empty());
        servers.chain(lists.map(|(key, list)| format!("{key} {}\n", list.join(" ")))).collect()
    }
}

impl Container {
    /// Mounts files of the container's own, as Docker does. The guard updates them.
    pub(super) fn mount_name_resolution(&self, root: &Mounts) -> io::Result<()> {
        let files = NameFiles::of(self);
        for (name, text) in NAME_FILES.into_iter().zip(&files.texts) {
            let (copy, path) = (self.folder.join(name), format!("/etc/{name}"));
            if !self.files.contains_key(&path) {
                files.create(name, text.as_deref().unwrap_or_default())?;
                root.write(&path, "", 0o644)?;
                root.bind(&copy, Path::new(&path))?;
                if self.options.read_only_root {
                    root.restrict(Path::new(&path), MsFlags::MS_RDONLY)?;
                }
            }
        }
        Ok(())
    }
}

/// Keeps the files of a running job in step with the host's, and with the routing table.
pub(super) struct NameFiles {
    folder: PathBuf,
    settings: Settings,
    /// The texts at the last look. The container's own changes stay until these change.
    texts: [Option<String>; 3],
    /// `None` in a private network.
    site: Option<Site>,
}

impl NameFiles {
    fn new(folder: &Path, settings: Settings, site: Option<Site>) -> Self {
        let texts = NAME_FILES.map(|name| settings.text(name));
        Self { folder: folder.to_owned(), settings, texts, site }
    }

    pub(super) fn of(container: &Container) -> Self {
        let root = container.routes.parent().filter(|_| container.network.is_none());
        Self::new(&container.folder, Settings::of(container), root.map(Site::new))
    }

    /// Creates the `hosts` of an executable in a folder, and returns its path too.
    pub(super) fn of_executable(folder: &Path, site: Site) -> io::Result<(Self, PathBuf)> {
        let files = Self::new(folder, Settings::default(), Some(site));
        files.create(HOSTS, files.texts[0].as_deref().unwrap_or_default())?;
        Ok((files, folder.join(HOSTS)))
    }

    fn create(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.folder.join(name);
        fs::write(&path, self.completed(name, text))?;
        fs::set_permissions(&path, PermissionsExt::from_mode(0o644))
    }

    /// The text of a file, with the site's names if they belong there.
    fn completed(&self, name: &str, text: &str) -> String {
        match self.site.as_ref().filter(|_| name == HOSTS) {
            Some(site) => with_names(text, &site.table().host_entries(site.host().as_ref())),
            None => text.to_owned(),
        }
    }

    /// Updates the job's files.
    pub(super) fn follow(&mut self) {
        for (index, name) in NAME_FILES.into_iter().enumerate() {
            if let Some(text) = self.settings.text(name)
                && self.texts[index].as_ref() != Some(&text)
                && overwrite(&self.folder.join(name), &self.completed(name, &text)).is_ok()
            {
                self.texts[index] = Some(text);
            }
        }
        if self.site.is_some() {
            // After a failure the next look tries again.
            drop(self.follow_site());
        }
    }

    fn follow_site(&self) -> io::Result<()> {
        let (path, mut present) = (self.folder.join(HOSTS), String::new());
        let bytes = File::open(&path)?.take(HOSTS_BYTES_MAX).read_to_string(&mut present)?;
        let wanted = self.completed(HOSTS, &present);
        if wanted != present && (bytes as u64) < HOSTS_BYTES_MAX {
            overwrite(&path, &wanted)?;
        }
        Ok(())
    }
}

/// Replaces the site's names in the text of a `hosts`. They come last, so that all other lines win.
fn with_names(hosts: &str, names: &[(IpAddr, String)]) -> String {
    let mut text: String =
        hosts.split_inclusive('\n').filter(|line| !line.ends_with(MARK)).collect();
    for (address, name) in names {
        if !text.ends_with('\n') {
            text.push('\n');
        }
        text.push_str(&format!("{address} {name}{MARK}"));
    }
    text
}

/// Changes a mounted file in place. It is never empty in between.
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_HOST: &str =
        "nameserver 127.0.0.53 # stub\ndomain old.test\nsearch site.test\noptions edns0 ndots:5\n";

    fn private() -> Settings {
        let (address, gateway) = (Ipv4Addr::new(10, 9, 0, 6), Ipv4Addr::new(10, 9, 0, 1));
        let network = Some(Attachment { address, gateway, shares_loopback: false });
        Settings { hostname: Some("web".into()), network, ..Settings::default() }
    }

    #[test]
    fn hosts_has_the_entries_of_the_host_only_in_its_network() {
        let of_host = "127.0.0.1 localhost\n127.0.1.1 edge";
        assert_eq!(Settings::default().hosts(of_host), of_host);
        let extra_hosts = vec!["host:host-gateway".to_owned(), "plc:2001:db8::7".to_owned()];
        let own = Settings { extra_hosts, ..private() };
        assert_eq!(
            own.hosts(of_host),
            format!("{LOCALHOST}10.9.0.1 host\n2001:db8::7 plc\n10.9.0.6 web\n")
        );
        let shared = Settings { network: None, ..own };
        assert_eq!(
            shared.hosts(of_host),
            format!("{of_host}\n127.0.0.1 host\n2001:db8::7 plc\n127.0.1.1 web\n")
        );
    }

    #[test]
    fn names_of_the_site_change_and_the_lines_of_the_container_stay() {
        let at = |last| [(IpAddr::from([192, 0, 2, last]), "db.shop.internal".to_owned())];
        assert_eq!(with_names("127.0.1.1 edge", &[]), "127.0.1.1 edge");
        let edited = with_names("127.0.1.1 edge", &at(1)) + "10.0.0.1 host.docker.internal\n";
        assert_eq!(
            with_names(&edited, &at(2)),
            "127.0.1.1 edge\n10.0.0.1 host.docker.internal\n192.0.2.2 db.shop.internal # muster\n"
        );
    }

    #[test]
    fn localhost_is_only_the_shared_address_for_a_sidecar() {
        let mut settings = private();
        settings.network.as_mut().unwrap().shares_loopback = true;
        let hosts = settings.hosts("");
        let lines = hosts.lines().filter(|line| line.split(' ').any(|word| word == "localhost"));
        assert_eq!(Vec::from_iter(lines), ["127.0.0.1 localhost"]);
    }

    #[test]
    fn each_list_of_dns_replaces_that_of_the_host() {
        let own = "nameserver 127.0.0.11\nsearch site.test\noptions edns0 ndots:0\n";
        assert_eq!(private().resolv_conf(OF_HOST), own);
        let list = |word: &str| vec![word.to_owned()];
        let dns = Dns { servers: list("192.0.2.1"), search: list("."), options: list("ndots:2") };
        let own = Settings { dns, ..private() };
        assert_eq!(own.resolv_conf(OF_HOST), "nameserver 127.0.0.11\noptions ndots:2\n");
        let dns = Dns { servers: list("192.0.2.1"), ..Dns::default() };
        let shared = Settings { dns, ..Settings::default() }.resolv_conf(OF_HOST);
        assert_eq!(shared, "nameserver 192.0.2.1\nsearch site.test\noptions edns0 ndots:5\n");
    }
}
