//! The user as which a container's program runs, and its namespaces.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use caps::CapSet;
use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};

use super::ContainerImage;
use crate::exec::{OriginalIds, may_have_user_namespaces};
use crate::files::ImageRoot;
use crate::state::{Containment, Isolation};

/// A user of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageUser {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// All its groups.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

impl ImageUser {
    /// The user that an image names, by the topmost `/etc/passwd` and `/etc/group` of its layers, with further groups.
    pub(super) fn find(
        store: &Path,
        image: &ContainerImage,
        further: &BTreeSet<String>,
    ) -> io::Result<Self> {
        let read = |path: &str| {
            let layers = image.layers.iter().rev();
            let found =
                layers.map(|layer| ImageRoot::open(&store.join(layer))?.read(Path::new(path)));
            found.flatten().next().map_or(Ok(String::new()), io::read_to_string)
        };
        let (passwd, group) = (read("etc/passwd")?, read("etc/group")?);
        let user = image.process.user.as_deref().unwrap_or_default();
        let mut identity = Self::of(user, &passwd, &group).map_err(io::Error::other)?;
        for name in further {
            let of_host = fs::read_to_string("/etc/group").unwrap_or_default();
            identity.join(name, [&group, &of_host]).map_err(io::Error::other)?;
        }
        Ok(identity)
    }

    /// Adds a group. A name stands for its numbers in the image and on the host, whose devices have the host's.
    fn join(&mut self, name: &str, files: [&str; 2]) -> Result<(), String> {
        let named = files.into_iter().flat_map(rows).filter(|row| row[0] == name);
        let numbers = named.filter_map(|row| row.get(2).copied()).chain([name]);
        let numbers: Vec<u32> = numbers.filter_map(|text| text.parse().ok()).collect();
        if numbers.is_empty() {
            return Err(format!("neither the image nor the host has a group {name}"));
        }
        for number in numbers {
            if !self.groups.contains(&number) {
                self.groups.push(number);
            }
        }
        Ok(())
    }

    /// Reads `user` or `user:group`, names or numbers. An empty one is root.
    pub(crate) fn of(user: &str, passwd: &str, group: &str) -> Result<Self, String> {
        let (user, own_group) = match user.split_once(':') {
            Some((user, group)) => (user, Some(group)),
            None => (user, None),
        };
        let user = if user.is_empty() { "0" } else { user };
        // Fields: name, password, uid, gid, comment, home.
        let row = rows(passwd).find(
            |row| matches!(row[..], [name, _, uid, _, _, _, ..] if name == user || uid == user),
        );
        let number = |text: &str| text.parse::<u32>().ok();
        let uid = row.as_ref().map_or(user, |row| row[2]);
        let uid = number(uid).ok_or_else(|| format!("the image has no user {user}"))?;
        // Fields: name, password, gid, members.
        let group_of = |wanted: &str| {
            let found = rows(group).find(
                |row| matches!(row[..], [name, _, gid, ..] if name == wanted || gid == wanted),
            );
            number(found.map_or(wanted, |row| row[2]))
        };
        let gid = match (own_group, &row) {
            (Some(own), _) => {
                group_of(own).ok_or_else(|| format!("the image has no group {own}"))?
            }
            (None, Some(row)) => number(row[3]).unwrap_or(0),
            (None, None) => 0,
        };
        let mut groups = vec![gid];
        if let (Some(row), None) = (&row, own_group) {
            let is_member = |found: &Vec<&str>| {
                found
                    .get(3)
                    .is_some_and(|members| members.split(',').any(|member| member == row[0]))
            };
            groups.extend(rows(group).filter(is_member).filter_map(|found| number(found[2])));
        }
        let home = row.map_or("/", |row| row[5]);
        Ok(Self { uid, gid, groups, home: home.to_owned() })
    }
}

fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| line.split(':').collect())
}

/// Puts this process's next child into namespaces for a container. Without the right to do so, this process becomes the
/// image's user in a new user namespace. Returns whether it did. With `is_nested` its rights are only those of a
/// network's user namespace.
pub(crate) fn contain(
    identity: &ImageUser,
    is_nested: bool,
    isolation: &mut Isolation,
) -> io::Result<bool> {
    let namespaces = CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC;
    let rootless = match (!is_nested).then(|| unshare(namespaces)) {
        Some(Ok(())) => false,
        Some(Err(error)) if !may_have_user_namespaces() => {
            let message = "containers need root or user namespaces, which this host does not allow";
            return Err(io::Error::other(format!("{message}: {error}")));
        }
        Some(Err(_)) | None => {
            OriginalIds::now().become_inside(namespaces, (identity.uid, identity.gid))?;
            true
        }
    };
    if rootless && identity.uid != 0 {
        keep_rights()?;
    }
    isolation.containment = Containment::PidNamespace;
    Ok(rootless)
}

/// Passes the rights of this process on to the programs that it starts. Other users than root lose them otherwise.
pub(crate) fn keep_rights() -> io::Result<()> {
    let all = caps::read(None, CapSet::Permitted).map_err(io::Error::other)?;
    for set in [CapSet::Inheritable, CapSet::Ambient] {
        caps::set(None, set, &all).map_err(io::Error::other)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:33::/var/www:/bin/false\n";
    const GROUP: &str = "root:x:0:\nweb:x:33:\nssl:x:101:ann,web\n";

    #[test]
    fn user_is_found_by_name_and_number() {
        let of = |user: &str| ImageUser::of(user, PASSWD, GROUP);
        let web = ImageUser { uid: 33, gid: 33, groups: vec![33, 101], home: "/var/www".into() };
        assert_eq!(of("web").unwrap(), web);
        assert_eq!(of("33").unwrap(), web);
        assert_eq!(of("").unwrap().home, "/root");
        let other = of("web:ssl").unwrap();
        assert_eq!((other.gid, other.groups), (101, vec![101]));
        let unknown = of("1000:5").unwrap();
        assert_eq!((unknown.uid, unknown.gid, unknown.home.as_str()), (1000, 5, "/"));
        assert_eq!(of("ann").unwrap_err(), "the image has no user ann");
        assert_eq!(of("web:x").unwrap_err(), "the image has no group x");
        assert_eq!(ImageUser::of("7", "", "").unwrap().gid, 0);
    }

    #[test]
    fn further_groups_have_the_numbers_of_image_and_host() {
        let mut web = ImageUser::of("web", PASSWD, GROUP).unwrap();
        for name in ["ssl", "dialout", "44"] {
            web.join(name, [GROUP, "ssl:x:105:\ndialout:x:20:\n"]).unwrap();
        }
        assert_eq!(web.groups, [33, 101, 105, 20, 44]);
        assert!(web.join("video", [GROUP, ""]).unwrap_err().contains("group video"));
    }
}
