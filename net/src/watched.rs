//! Values from files that are read again when they change: certificates and users.
//!
//! Contents are compared, so it does not matter how a file is replaced. A change counts when two checks in a row find the same
//! bytes: a file may be half written, or a certificate may precede its key. An invalid change keeps the old value.
//!
//! Bounds: a file has at most [`FILE_BYTES_MAX`] bytes.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{SystemTime, UNIX_EPOCH};

/// The largest file.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The bytes of all files of a value, or why one cannot be read.
type Contents = Result<Vec<Vec<u8>>, String>;

type Parse<T> = Box<dyn Fn(&[Vec<u8>], Option<&T>) -> Result<T, String> + Send + Sync>;

/// A value that may become invalid with time.
pub trait Expiring {
    /// When the value becomes invalid, in seconds of Unix time.
    fn expires(&self) -> Option<u64> {
        None
    }
}

/// A value from one or more files.
pub struct Watched<T> {
    setting: String,
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    value: RwLock<Arc<T>>,
    seen: Mutex<Seen>,
}

struct Seen {
    /// What was parsed last.
    parsed: Contents,
    /// What the last check has found, if it differs from `parsed`.
    changed: Option<Contents>,
    error: Option<String>,
}

impl<T> Watched<T> {
    /// Reads the files of a setting. `parse` also gets the value that it replaces.
    ///
    /// # Errors
    /// A file cannot be read, or is invalid.
    pub fn load(
        setting: &str,
        paths: &[&Path],
        parse: impl Fn(&[Vec<u8>], Option<&T>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, String> {
        let paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();
        let contents = read_all(&paths);
        let value = contents.clone().and_then(|contents| parse(&contents, None));
        let value = value.map_err(|error| format!("{}: {error}", title(setting, &paths)))?;
        Ok(Arc::new(Self {
            setting: setting.to_owned(),
            paths,
            parse: Box::new(parse),
            value: RwLock::new(Arc::new(value)),
            seen: Mutex::new(Seen { parsed: contents, changed: None, error: None }),
        }))
    }

    /// The last valid value.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.value.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<T> fmt::Debug for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&title(&self.setting, &self.paths))
    }
}

/// The state of a [`Watched`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileStatus {
    /// The setting that names the file.
    pub setting: String,
    /// When its certificate expires, in seconds of Unix time.
    pub expires: Option<u64>,
    /// What an operator has to correct.
    pub problem: Option<String>,
}

/// A [`Watched`] of any type.
trait Reload: fmt::Debug + Send + Sync {
    /// Returns true if the files have changed.
    fn reload(&self) -> bool;

    fn status(&self) -> FileStatus;
}

impl<T: Expiring + Send + Sync> Reload for Watched<T> {
    fn reload(&self) -> bool {
        let contents = read_all(&self.paths);
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let before = seen.changed.take();
        if contents == seen.parsed {
            return false;
        }
        // The files may be half written, so a change only counts when the next check finds it
        // again.
        if before.as_ref() != Some(&contents) {
            seen.changed = Some(contents);
            return false;
        }
        let old = self.get();
        let new = contents.clone().and_then(|contents| (self.parse)(&contents, Some(&old)));
        let new = new.and_then(|new| {
            // An expired certificate must not replace one that still works.
            if has_expired(&new) && !has_expired(&*old) { Err(EXPIRED.to_owned()) } else { Ok(new) }
        });
        seen.error = match new {
            Ok(new) => {
                *self.value.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
                None
            }
            Err(error) => Some(error),
        };
        seen.parsed = contents;
        true
    }

    fn status(&self) -> FileStatus {
        let value = self.get();
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let problem = match &seen.error {
            Some(error) => Some(format!("{self:?}: {error}; the previous content stays in use")),
            None => has_expired(&*value).then(|| format!("{self:?}: {EXPIRED}")),
        };
        FileStatus { setting: self.setting.clone(), expires: value.expires(), problem }
    }
}

const EXPIRED: &str = "the certificate has expired";

fn has_expired(value: &impl Expiring) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    value.expires().is_some_and(|end| end < now.as_secs())
}

/// All watched files of a process.
#[derive(Clone, Debug, Default)]
pub struct WatchedFiles(Vec<Arc<dyn Reload>>);

impl WatchedFiles {
    /// Adds a value.
    pub fn add<T: Expiring + Send + Sync + 'static>(&mut self, watched: &Arc<Watched<T>>) {
        self.0.push(Arc::clone(watched) as Arc<dyn Reload>);
    }

    /// Checks all files, and returns the state of those that have changed. Blocks while it reads.
    #[must_use]
    pub fn reload(&self) -> Vec<FileStatus> {
        self.0.iter().filter(|watched| watched.reload()).map(|watched| watched.status()).collect()
    }

    /// The state of all files.
    #[must_use]
    pub fn statuses(&self) -> Vec<FileStatus> {
        self.0.iter().map(|watched| watched.status()).collect()
    }

    /// What an operator has to correct.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.statuses().into_iter().filter_map(|status| status.problem).collect()
    }
}

fn title(setting: &str, paths: &[PathBuf]) -> String {
    let paths: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    format!("`{setting}` ({})", paths.join(", "))
}

fn read_all(paths: &[PathBuf]) -> Contents {
    let read = |path: &PathBuf| {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        match read.map_err(|error| format!("cannot read `{}`: {error}", path.display()))? as u64 {
            ..=FILE_BYTES_MAX => Ok(bytes),
            _ => Err(format!("`{}` is larger than {FILE_BYTES_MAX} bytes", path.display())),
        }
    };
    paths.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A file with the time at which it expires.
    impl Expiring for u64 {
        fn expires(&self) -> Option<u64> {
            Some(*self)
        }
    }

    #[test]
    fn only_a_complete_and_valid_change_replaces_the_value() {
        const LATE: u64 = 1 << 40;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, LATE.to_string()).unwrap();
        let parse = |files: &[Vec<u8>], _: Option<&u64>| {
            String::from_utf8_lossy(&files[0]).parse::<u64>().map_err(|error| error.to_string())
        };
        let (watched, mut files) =
            (Watched::load("x_file", &[&path], parse).unwrap(), WatchedFiles::default());
        files.add(&watched);
        let check = |text: Option<&str>, checks, expected: u64, problem: &str| {
            text.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
            (0..checks).for_each(|_| drop(files.reload()));
            let problems = files.problems().concat();
            assert_eq!(
                (*watched.get(), problems.is_empty()),
                (expected, problem.is_empty()),
                "{problems}"
            );
            assert!(problems.contains(problem), "{problems}");
        };
        check(Some("9000000000"), 1, LATE, "");
        check(Some("90000000001"), 1, LATE, "");
        check(Some("90000000001"), 1, 90_000_000_001, "");
        check(Some("x"), 2, 90_000_000_001, "invalid digit");
        check(Some("5"), 2, 90_000_000_001, "has expired");
        check(None, 2, 90_000_000_001, "cannot read");
        check(Some(&LATE.to_string()), 2, LATE, "");
    }
}
