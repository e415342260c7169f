//! The flags of `muster deploy` for probes and for the environment of a container.

use crate::parse;
use api::v1::{self, probe::Check};

/// Changes of an application's settings. Empty ones change nothing.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct ContainerFlags {
    /// Check whether the program is ready, instead of the image's HEALTHCHECK: http:PORT[/PATH], tcp:PORT,
    /// exec:COMMAND or none; add ,period=5s ,timeout=2s ,delay=30s or ,failures=3
    #[arg(long, value_name = "CHECK", value_parser = probe)]
    readiness_probe: Option<v1::Probe>,
    /// Restart the program when this check fails
    #[arg(long, value_name = "CHECK", value_parser = probe)]
    liveness_probe: Option<v1::Probe>,
    /// Delay the other probes until this check succeeds
    #[arg(long, value_name = "CHECK", value_parser = probe)]
    startup_probe: Option<v1::Probe>,
    /// Let updates, restarts and reboots wait until this check succeeds
    #[arg(long, value_name = "CHECK", value_parser = probe)]
    idle_probe: Option<v1::Probe>,
    /// The longest wait for the idle probe [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    max_defer: Option<std::time::Duration>,
    /// Run an init process that forwards signals and reaps processes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    init: Option<bool>,
    /// Capability that the host's operator allows, such as NET_ADMIN; repeat for more
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Additional group that the host's operator allows, such as dialout; repeat for more
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Give the container all capabilities and devices, if the host's operator allows it
    #[arg(long)]
    privileged: bool,
    /// File system in memory, with options such as /run:exec,size=64m,mode=755; repeat for more
    #[arg(long, value_name = "PATH[:OPTIONS]", value_parser = tmpfs)]
    tmpfs: Vec<(String, u64, String)>,
    /// Size of /dev/shm [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    shm_size: Option<u64>,
    /// Make the files of the image read-only
    #[arg(long)]
    read_only: bool,
}

impl ContainerFlags {
    pub(super) fn add_to(&self, settings: v1::ApplicationSettings) -> v1::ApplicationSettings {
        let own = self.clone();
        let options = self.tmpfs.iter().filter(|(_, _, list)| !list.is_empty());
        v1::ApplicationSettings {
            startup_probe: own.startup_probe,
            readiness_probe: own.readiness_probe,
            liveness_probe: own.liveness_probe,
            idle_probe: own.idle_probe,
            max_defer_ms: own.max_defer.map(parse::ms),
            init: own.init,
            cap_add: own.cap_add,
            groups: own.group_add,
            privileged: own.privileged,
            tmpfs: own.tmpfs.iter().map(|(path, size, _)| (path.clone(), *size)).collect(),
            tmpfs_options: options.map(|(path, _, list)| (path.clone(), list.clone())).collect(),
            shm_size_bytes: own.shm_size.unwrap_or_default(),
            read_only_root: own.read_only,
            ..settings
        }
    }
}

/// Reads a size, also as Docker writes it: `256m`, `1g`.
fn size(text: &str) -> Result<u64, String> {
    let units =
        [("k", "KiB"), ("m", "MiB"), ("g", "GiB"), ("kb", "KiB"), ("mb", "MiB"), ("gb", "GiB")];
    let of_docker =
        units.iter().find_map(|(short, unit)| Some(format!("{}{unit}", text.strip_suffix(short)?)));
    parse::memory(of_docker.as_deref().unwrap_or(text))
}

/// Reads a path with its size and its other options. The cluster checks those.
fn tmpfs(text: &str) -> Result<(String, u64, String), String> {
    let (path, all) = text.split_once(':').unwrap_or((text, ""));
    let (mut bytes, mut options) = (0, Vec::new());
    for option in all.split(',').filter(|option| !option.is_empty()) {
        match option.strip_prefix("size=") {
            Some(text) => bytes = size(text)?,
            None => options.push(option),
        }
    }
    Ok((path.to_owned(), bytes, options.join(",")))
}

/// Reads `http:8080/health,period=5s`. Options are taken from the end, because a command may have commas.
fn probe(mut text: &str) -> Result<v1::Probe, String> {
    let mut probe = v1::Probe::default();
    let seconds = |value: &str| {
        let whole = parse::span(value)?.as_millis().div_ceil(1_000);
        u32::try_from(whole).map_err(|_| format!("{value} is too long"))
    };
    while let Some((rest, option)) = text.rsplit_once(',') {
        match option.split_once('=') {
            Some(("period", value)) => probe.period_seconds = seconds(value)?,
            Some(("timeout", value)) => probe.timeout_seconds = seconds(value)?,
            Some(("delay", value)) => probe.initial_delay_seconds = seconds(value)?,
            Some(("failures", value)) => probe.failure_threshold = parse::whole(value)?,
            _ if text.starts_with("exec:") => break,
            _ => {
                return Err(format!(
                    "unknown option {option}: write period=, timeout=, delay= or failures="
                ));
            }
        }
        text = rest;
    }
    probe.check = match text.split_once(':') {
        None if text == "none" => return Ok(v1::Probe::default()),
        Some(("http", target)) if !target.is_empty() && !target.starts_with('/') => {
            let (port, path) = target.split_at(target.find('/').unwrap_or(target.len()));
            Some(Check::HttpGet(v1::HttpGet { port: port.to_owned(), path: path.to_owned() }))
        }
        Some(("tcp", port)) if !port.is_empty() => {
            Some(Check::TcpSocket(v1::TcpSocket { port: port.to_owned() }))
        }
        Some(("exec", command)) if !command.trim().is_empty() => {
            // Plain words need no shell, which some images lack.
            let is_plain =
                command.chars().all(|c| c.is_ascii_alphanumeric() || " -_./:,@%+".contains(c));
            let words: Vec<&str> = if is_plain {
                command.split_whitespace().collect()
            } else {
                vec!["/bin/sh", "-c", command]
            };
            Some(Check::Exec(v1::ExecCheck {
                command: words.into_iter().map(str::to_owned).collect(),
            }))
        }
        _ => return Err("write http:PORT[/PATH], tcp:PORT, exec:COMMAND or none".to_owned()),
    };
    Ok(probe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_have_a_check_and_options() {
        let http = probe("http:8080/health?full=1,period=5s,failures=2").unwrap();
        let check =
            Check::HttpGet(v1::HttpGet { port: "8080".into(), path: "/health?full=1".into() });
        assert_eq!((http.check, http.period_seconds, http.failure_threshold), (Some(check), 5, 2));
        let command = |text| match probe(text).unwrap().check {
            Some(Check::Exec(check)) => check.command,
            other => panic!("{other:?}"),
        };
        assert_eq!(command("exec:pg_isready -U shop,timeout=2s"), ["pg_isready", "-U", "shop"]);
        assert_eq!(
            command("exec:test $(cut -d, -f1 /x) = a"),
            ["/bin/sh", "-c", "test $(cut -d, -f1 /x) = a"]
        );
        assert_eq!(probe("none"), Ok(v1::Probe::default()));
        for bad in
            ["", "8080", "http:", "http://localhost:80", "tcp:80,every=5s", "tcp:80,period=soon"]
        {
            assert!(probe(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_are_read_as_docker_writes_them() {
        assert_eq!(tmpfs("/run"), Ok(("/run".to_owned(), 0, String::new())));
        let with_options = ("/run".to_owned(), 64 << 20, "exec,mode=755".to_owned());
        assert_eq!(tmpfs("/run:exec,size=64m,mode=755"), Ok(with_options));
        assert_eq!((size("1g"), size("256MiB")), (Ok(1 << 30), Ok(256 << 20)));
        assert!(tmpfs("/run:size=half").is_err());
    }
}
