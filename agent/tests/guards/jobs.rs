//! The programs of the test jobs. The first word after `job` selects one.

use std::io::Write;
use std::os::fd::AsFd;
use std::process::{Command, ExitCode};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

pub(crate) fn main(words: &[String]) -> ExitCode {
    match words[0].as_str() {
        "run" => forever(),
        "ignore" => {
            ignore();
            forever()
        }
        "end" => return ExitCode::from(words[1].parse::<u8>().unwrap()),
        "env" => environment(),
        "look" => look(),
        "say" => words[1..].iter().for_each(|word| variable(word)),
        "tell" => tell(&words[1..]),
        "serve" => crate::network_jobs::serve(&[53, 80]),
        "serve-http" => crate::network_jobs::serve(&[80]),
        "try" => words[1..].iter().for_each(|step| crate::network_jobs::attempt(step)),
        "try-files" => words[1..].iter().for_each(|step| say(&crate::mounts::attempt(step))),
        "terminal" => terminal(),
        "streams" => streams(),
        "spam" => spam(),
        "count" => count(&words[1], &words[2..]),
        "hog" => hog(),
        "family" => family(&words[1]),
        "member" => {
            ignore();
            park();
        }
        other => panic!("no behaviour {other}"),
    }
    ExitCode::SUCCESS
}

/// Blocks the signal. It stays pending for ever, as if ignored.
fn ignore() {
    let mut mask = SigSet::empty();
    mask.add(Signal::SIGTERM);
    mask.thread_block().unwrap();
}

fn forever() {
    say("ready\n");
    park();
}

fn park() -> ! {
    loop {
        std::thread::park_timeout(Duration::from_secs(60));
    }
}

fn say(text: &str) {
    let mut out = std::io::stdout();
    out.write_all(text.as_bytes()).unwrap();
    out.flush().unwrap();
}

fn environment() {
    variables();
    std::fs::write("left-behind", "x").unwrap();
}

fn variables() {
    let mut lines: Vec<_> =
        std::env::vars().map(|(name, value)| format!("{name}={value}\n")).collect();
    lines.sort();
    say(&lines.concat());
    say(&format!("cwd={}\n", std::env::current_dir().unwrap().display()));
    say(&format!("pid={}\n", std::process::id()));
    say(&format!("proc={}\n", std::fs::read_link("/proc/self").unwrap().display()));
}

/// Prints the words, and the content of files that variables name.
fn tell(words: &[String]) {
    for word in words {
        match word.strip_prefix('@').map(|variable| std::env::var(variable).unwrap()) {
            Some(path) => say(&format!("{}\n", std::fs::read_to_string(path).unwrap())),
            None => say(&format!("{word}\n")),
        }
    }
}

/// Files and rights of a program in a container.
fn look() {
    variables();
    for folder in ["/", "/data"] {
        let entries = std::fs::read_dir(folder).unwrap().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        say(&format!("{folder}: {}\n", names.join(" ")));
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.split_whitespace().next().unwrap_or_default().to_owned()
    };
    say(&format!("uid={} gid={} groups={}\n", field("Uid:"), field("Gid:"), field("Groups:")));
    say(&format!("capabilities={}\n", field("CapEff:")));
    let none = None::<&str>;
    let mounted = nix::mount::mount(none, "/", none, nix::mount::MsFlags::MS_REMOUNT, none);
    say(&format!("mount: {:?}\n", mounted.unwrap_err()));
}

/// Prints the name and the size of the terminal.
fn terminal() {
    let name = std::fs::read_link("/proc/self/fd/0").unwrap();
    let size = rustix::termios::tcgetwinsize(std::io::stdin()).unwrap();
    say(&format!("{} {}x{}\n", name.display(), size.ws_row, size.ws_col));
    // Opens only in the session of the terminal.
    std::fs::File::open("/dev/tty").unwrap();
}

/// Prints the standard input and whether it has ended, and then many lines to `/dev/stdout`.
fn streams() {
    let (input, name) = (std::io::stdin(), std::fs::read_link("/dev/fd/0").unwrap());
    let name = name.to_str().unwrap().split(':').next().unwrap();
    let mut waiting = [PollFd::new(input.as_fd(), PollFlags::POLLIN)];
    let state = if poll(&mut waiting, 0_u8).unwrap() == 0 { "open" } else { "ended" };
    assert_eq!(std::fs::File::open("/dev/tty").is_ok(), name == "/dev/pts/0");
    let text = format!("{name} {state}\n{}end", "line\n".repeat(5_000));
    std::fs::write("/dev/stdout", text).unwrap();
}

/// Prints the variable with this name, or after `@` the file that it names.
fn variable(word: &str) {
    match word.strip_prefix('@') {
        Some(name) => {
            say(&format!("{}\n", std::fs::read_to_string(std::env::var(name).unwrap()).unwrap()))
        }
        None => say(&format!("{}\n", std::env::var(word).unwrap())),
    }
}

/// Appends to files of the data folder in turn, and leaves the other words to a child. Says so if that stops.
fn count(files: &str, others: &[String]) {
    let child = (!others.is_empty()).then(|| {
        let mut child = Command::new(std::env::args().next().unwrap());
        Pid::from_raw(child.args(["job", "count"]).args(others).spawn().unwrap().id().cast_signed())
    });
    let folder = std::path::PathBuf::from(std::env::var("MUSTER_DATA_DIR").unwrap());
    let open = |file| std::fs::File::create(folder.join(file)).unwrap();
    let files = Vec::from_iter(files.split(',').map(open));
    loop {
        files.iter().for_each(|mut file| file.write_all(b"x").unwrap());
        let flags = WaitPidFlag::WUNTRACED | WaitPidFlag::WNOHANG;
        if let Some(Ok(WaitStatus::Stopped(..))) = child.map(|pid| waitpid(pid, Some(flags))) {
            say("the child has stopped\n");
        }
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

fn spam() {
    let line = [b'x'; 1_023];
    for _ in 0..1_024 {
        say(&format!("{}\n", String::from_utf8_lossy(&line)));
    }
}

fn hog() {
    let mut hoard = Vec::new();
    for _ in 0..512 {
        hoard.push(vec![1_u8; 1 << 20]);
    }
    say(&format!("got {}\n", hoard.len()));
}

/// Ignores stop requests and starts three more processes with `mark` in their arguments: a child,
/// an orphaned grandchild, and one in its own session.
fn family(mark: &str) {
    ignore();
    let exe = std::env::current_exe().unwrap();
    let member = |words: &[&str]| {
        let mut command = Command::new(&exe);
        command.arg("job").args(words).arg(mark);
        command
    };
    member(&["member", "child"]).spawn().unwrap();
    if mark.starts_with("again-") {
        // The middle generation exits and leaves its child behind.
        return;
    }
    let orphaning = format!("again-{mark}");
    Command::new(&exe).args(["job", "family", &orphaning]).spawn().unwrap().wait().unwrap();
    Command::new("setsid").arg(&exe).args(["job", "member", "session", mark]).spawn().unwrap();
    forever();
}
