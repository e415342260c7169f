//! Lists all volumes in an agent's folder, for commands that must know whether the folder may be deleted.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use guard::layout::NAMED;

use super::inventory;
use super::layout::is_detached;
use crate::host::naming::DataFolder;

/// The volumes of all tenants as `TENANT/NAME`, and the data that belongs to an earlier control plane by its path.
///
/// # Errors
/// When a folder cannot be read, because it may have volumes.
pub fn list(root: &Path) -> io::Result<Vec<String>> {
    let (data, mut names) = (root.join("data"), Vec::new());
    if !data.try_exists()? {
        return Ok(names);
    }
    find_detached(&data, 0, &mut names)?;
    for (tenant, _) in inventory::named_folders(&data) {
        let own = inventory::list(root, &tenant, &BTreeMap::new());
        names.extend(own.into_iter().map(|name| format!("{tenant}/{name}")));
    }
    names.sort_unstable();
    Ok(names)
}

/// Walks down to `TENANT/DEPLOYMENT/CLUSTER/APPLICATION`, as `layout` describes it.
fn find_detached(folder: &Path, depth: usize, found: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let owner = DataFolder::parse_name(&name).and_then(|(_, owner)| owner);
        if name.starts_with(&format!("{NAMED}@")) || owner.is_some_and(is_detached) {
            found.push(path.display().to_string());
        } else if depth < 4 && !name.starts_with('+') && path.is_dir() {
            find_detached(&path, depth + 1, found)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_other_tenants_and_earlier_control_planes_counts() {
        let root = tempfile::tempdir().unwrap();
        assert!(list(root.path()).unwrap().is_empty());
        let data = root.path().join("data");
        let detached = ["acme/pg/north/+named@0-0", "acme/pg/north/pg/0@0-1"];
        let others =
            ["other/pg/north/+named/data", "+tmp/1/+named@0-0", "acme/web/north/web/0@7-0"];
        for folder in detached.iter().chain(&others) {
            fs::create_dir_all(data.join(folder)).unwrap();
        }
        let [named, own] = detached.map(|folder| data.join(folder).display().to_string());
        assert_eq!(list(root.path()).unwrap(), [named, own, "other/pg/north/data".to_owned()]);
    }
}
