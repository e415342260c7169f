//! After a theft the data returns from the retired repository, and the thief's password opens no later backup.

use super::*;

/// Whether restic opens a repository with the password that the manual derives from a name.
fn opens(cluster: &Cluster, repository: &str, name: &str) -> bool {
    let password = identity::hmac_sha256(b"correct-horse-battery", name.as_bytes());
    let mut restic = std::process::Command::new("restic");
    restic
        .args(["snapshots", "--no-cache", "-r"])
        .arg(cluster.root().join("repository").join(repository));
    restic.env("RESTIC_PASSWORD", hex::encode(password)).output().unwrap().status.success()
}

#[test]
fn restore_on_the_successor_continues_when_the_job_has_stopped_on_a_peer() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let (mut cluster, allowed) = begin();
    cluster.add_agent("acme", "h1", &[&allowed]);
    deploy_shop(&cluster, IDLE);
    apply_policy(&cluster, "shop", &json!({}));
    back_up(&cluster, "1 loaf");
    for host in ["peer", "spare"] {
        cluster.add_agent("acme", host, &[&allowed]);
    }
    muster(&cluster, "cluster add-host north peer").ok();
    cluster.kill_agent(0);
    muster(&cluster, "host distrust h1 --reason stolen --yes").ok();
    until("the job waits for its data", 90, || {
        muster(&cluster, "get volumes").ok().contains("out of reach")
    });
    // An accepted loss would end the claim to the backup.
    muster(&cluster, "drain h1 --without-data --yes --wait=0s").ok();
    until("the peer has taken over", 90, || muster(&cluster, "get volumes").ok().contains("peer"));
    muster(&cluster, "host replace h1 --with spare --overwrite --yes --wait=1m").ok();
    assert_eq!(orders(&cluster, 2), "1 loaf");
}

#[test]
fn stolen_machine_is_replaced_and_its_backups_move() {
    if !prerequisites::require_programs(&["restic"]) {
        return;
    }
    let (mut cluster, allowed) = begin();
    cluster.add_agent("acme", "h1", &[&allowed]);
    muster(&cluster, "secret set pay key=old").ok();
    muster(&cluster, "cluster create north --members h1").ok();
    let image = till(cluster.root(), IDLE);
    let flags = "--name shop --cluster north --env-secret KEY=pay/key";
    muster(&cluster, &format!("deploy {} {flags}", image.display())).ok();
    apply_policy(&cluster, "shop", &json!({}));
    let before = back_up(&cluster, "1 loaf");
    cluster.kill_agent(0);

    let said = muster(&cluster, "host distrust h1 --reason stolen --yes");
    for part in ["`muster secret set pay key", "new repository", "stays on that machine"] {
        assert!(said.code == 0 && said.stderr.contains(part), "{part}: {said:?}");
    }
    let line = until_some("the host is replaced", 60, || {
        Some(muster(&cluster, "host replace h1 --yes")).filter(|answer| answer.code == 0)
    });
    let token = line.stdout.split([' ', '=', '\n']).find(|word| word.starts_with("MST")).unwrap();
    cluster.launch_agent(("acme", "h1"), (token, "h1"), &[&allowed]);
    until("the job runs on the new machine", 90, || !cluster.job_pids(1).is_empty());
    assert_eq!(orders(&cluster, 1), "1 loaf");
    assert!(muster(&cluster, "status").stdout.contains("distrusted machine of host h1"));

    muster(&cluster, "secret set pay key=new").ok();
    muster(&cluster, "backup run shop").ok();
    assert!(opens(&cluster, "north.2", "north.2") && !opens(&cluster, "north.2", "north"));
    assert_eq!(muster(&cluster, "host exposure h1").ok(), "");
    assert!(!muster(&cluster, "status").stdout.contains("distrusted"));
    assert!(muster(&cluster, "backup list shop/north").ok().contains(&before));
    muster(&cluster, &format!("backup verify shop/north --backup {before}")).ok();
}
