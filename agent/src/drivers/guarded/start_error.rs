//! Judges the failure of a start.

use std::io;

use nix::errno::Errno;

use crate::driver::{Cause, DriverError};

/// Tells a state of the host from a broken program. Guards pass on only an error's text.
pub(super) fn start_error(message: String) -> DriverError {
    use Errno::{
        EADDRINUSE, EADDRNOTAVAIL, EAGAIN, EBUSY, EDQUOT, EIO, EMFILE, ENFILE, ENODEV, ENOMEM,
        ENOSPC, ENXIO, EROFS, ESTALE, ETIMEDOUT, ETXTBSY,
    };
    let is_of_host = [ENOSPC, EDQUOT, EROFS, EIO, ESTALE, ENODEV, ENXIO, EBUSY, ETXTBSY]
        .into_iter()
        .chain([ENOMEM, EAGAIN, EMFILE, ENFILE, ETIMEDOUT, EADDRINUSE, EADDRNOTAVAIL])
        .flat_map(|errno| [errno.to_string(), io::Error::from(errno).to_string()])
        .any(|text| message.contains(&text));
    if is_of_host {
        DriverError::transient(Cause::Guard, message)
    } else {
        DriverError::permanent(Cause::Program, message)
    }
}

#[cfg(test)]
mod tests {
    fn names_shortage(message: &str) -> bool {
        super::start_error(message.to_owned()).is_transient()
    }

    #[test]
    fn a_shortage_is_told_from_a_broken_program() {
        assert!(names_shortage("cannot start the job: No space left on device (os error 28)"));
        assert!(names_shortage("cannot mount the root: ENOMEM: Out of memory"));
        assert!(names_shortage("cannot mount the root: Read-only file system (os error 30)"));
        assert!(!names_shortage("cannot start main: No such file or directory (os error 2)"));
    }
}
