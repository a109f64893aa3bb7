//! Container images, made of files of this machine without registry or daemon.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use crate::NodeError;
use crate::error::succeed;

/// Empty directories that programs expect.
const DIRECTORIES: [&str; 6] = ["bin", "dev", "etc", "proc", "sys", "tmp"];

/// A container image with one layer. Owner and time of all files are 0, so equal files give an equal image.
pub struct Image {
    reference: String,
    architecture: &'static str,
    entrypoint: Vec<String>,
    /// The command that the image runs if a container names no other one.
    command: Vec<String>,
    /// The environment of its containers, as NAME=VALUE.
    variables: Vec<String>,
    labels: serde_json::Map<String, Value>,
    layer: Builder<Vec<u8>>,
}

impl Image {
    /// Creates an image without files. `reference` is its name and tag. `entrypoint` is the command that it
    /// runs.
    pub fn new(reference: &str, entrypoint: &[&str]) -> Self {
        let entrypoint = entrypoint.iter().map(|word| (*word).to_owned()).collect();
        let mut image = Self {
            reference: reference.to_owned(),
            architecture: architecture(),
            entrypoint,
            command: Vec::new(),
            variables: vec!["PATH=/usr/local/bin:/bin".to_owned()],
            labels: serde_json::Map::new(),
            layer: Builder::new(Vec::new()),
        };
        for directory in DIRECTORIES {
            let mut header = header(EntryType::Directory, 0o755, 0);
            image.layer.append_data(&mut header, directory, io::empty()).expect("the name is short");
        }
        image
    }

    /// Sets the architecture of the programs. The default is that of this machine.
    #[must_use]
    pub fn for_architecture(mut self, architecture: &'static str) -> Self {
        self.architecture = architecture;
        self
    }

    /// Sets an environment variable for the containers that do not set it themselves.
    #[must_use]
    pub fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push(format!("{name}={value}"));
        self
    }

    /// Sets a label of the image's configuration.
    #[must_use]
    pub fn with_label(mut self, name: &str, value: &str) -> Self {
        self.labels.insert(name.to_owned(), value.into());
        self
    }

    /// Sets the command that the image runs if a container has neither command nor arguments.
    fn with_command(mut self, command: &[&str]) -> Self {
        self.command = command.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    /// Adds an executable file with these contents.
    ///
    /// # Errors
    ///
    /// The path is too long for the format.
    pub fn file(&mut self, path: &Path, contents: &[u8]) -> Result<(), NodeError> {
        let mut header = header(EntryType::Regular, 0o755, contents.len());
        self.layer.append_data(&mut header, relative(path), contents).map_err(NodeError::at("adding", path))
    }

    /// Adds a symbolic link.
    ///
    /// # Errors
    ///
    /// See [`Image::file`].
    pub fn link(&mut self, path: &Path, target: &str) -> Result<(), NodeError> {
        let mut header = header(EntryType::Symlink, 0o777, 0);
        self.layer.append_link(&mut header, relative(path), target).map_err(NodeError::at("adding", path))
    }

    /// Adds a program of this machine, and the shared libraries that it needs at their own paths.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub fn program(&mut self, path: &Path, program: &Path) -> Result<(), NodeError> {
        let libraries = shared_libraries(program)?;
        let files = libraries.iter().map(|library| (library.as_path(), library.as_path()));
        for (path, source) in files.chain([(path, program)]) {
            self.file(path, &fs::read(source).map_err(NodeError::at("reading", source))?)?;
        }
        Ok(())
    }

    /// Writes the image to a tar archive that container runtimes can import (OCI image layout).
    ///
    /// # Errors
    ///
    /// The archive cannot be written.
    pub fn write(self, archive: &Path) -> Result<(), NodeError> {
        Self::write_all(vec![self], archive)
    }

    /// Writes images for different architectures to one archive, under the name of the first. A container
    /// runtime takes the image for its machine.
    ///
    /// # Errors
    ///
    /// There is no image, or the archive cannot be written.
    pub fn write_all(images: Vec<Self>, archive: &Path) -> Result<(), NodeError> {
        write_archive(images, archive).map_err(NodeError::at("writing", archive))
    }

    /// Writes the blobs of the image, and returns the descriptor of its manifest.
    fn add_to(self, layout: &mut Layout) -> io::Result<Value> {
        let layer = self.layer.into_inner()?;
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        io::copy(&mut &layer[..], &mut compressed)?;

        let platform = json!({"architecture": self.architecture, "os": "linux"});
        let configuration = json!({
            "architecture": platform["architecture"],
            "os": platform["os"],
            "config": {"Entrypoint": self.entrypoint, "Cmd": self.command, "Env": self.variables, "Labels": self.labels},
            "rootfs": {"type": "layers", "diff_ids": [digest(&layer)]},
        });
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type("manifest.v1+json"),
            "config": layout.blob("config.v1+json", &to_bytes(&configuration))?,
            "layers": [layout.blob("layer.v1.tar+gzip", &compressed.finish()?)?],
        });
        let mut descriptor = layout.blob("manifest.v1+json", &to_bytes(&manifest))?;
        descriptor["platform"] = platform;
        Ok(descriptor)
    }
}

fn write_archive(images: Vec<Image>, archive: &Path) -> io::Result<()> {
    let reference = images.first().ok_or_else(|| io::Error::other("there is no image"))?.reference.clone();
    let mut layout = Layout(Builder::new(BufWriter::new(File::create(archive)?)));
    layout.file("oci-layout", &to_bytes(&json!({"imageLayoutVersion": "1.0.0"})))?;
    let manifests: Vec<_> =
        images.into_iter().map(|image| image.add_to(&mut layout)).collect::<io::Result<_>>()?;
    // A name stands for one entry of index.json. So several manifests need an index of their own.
    let mut entry = match <[Value; 1]>::try_from(manifests) {
        Ok([manifest]) => manifest,
        Err(manifests) => {
            let kind = "index.v1+json";
            let index = json!({"schemaVersion": 2, "mediaType": media_type(kind), "manifests": manifests});
            layout.blob(kind, &to_bytes(&index))?
        }
    };
    // containerd reads the first name. Other programs read the second one.
    entry["annotations"] = json!({
        "io.containerd.image.name": reference,
        "org.opencontainers.image.ref.name": reference,
    });
    layout.file("index.json", &to_bytes(&json!({"schemaVersion": 2, "manifests": [entry]})))?;
    // Unlike a drop, this reports errors.
    layout.0.into_inner()?.into_inner()?;
    Ok(())
}

/// The archive of an image: an index, and blobs that are named by their digests.
struct Layout(Builder<BufWriter<File>>);

impl Layout {
    fn file(&mut self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.0.append_data(&mut header(EntryType::Regular, 0o644, contents.len()), name, contents)
    }

    /// Writes a blob and returns its descriptor.
    fn blob(&mut self, kind: &str, contents: &[u8]) -> io::Result<Value> {
        let digest = digest(contents);
        self.file(&format!("blobs/{}", digest.replace(':', "/")), contents)?;
        Ok(json!({"mediaType": media_type(kind), "digest": digest, "size": contents.len()}))
    }
}

fn header(kind: EntryType, mode: u32, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size as u64);
    header
}

/// Archives contain paths relative to the root directory.
fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}

fn to_bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn digest(contents: &[u8]) -> String {
    let bytes = Sha256::digest(contents);
    bytes.iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// The name of this machine's architecture in images and Debian packages.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns the shared libraries of a program, and its loader. A static program has none.
///
/// # Errors
///
/// `ldd` cannot be started.
pub fn shared_libraries(program: &Path) -> Result<Vec<PathBuf>, NodeError> {
    // It fails for a static program.
    let output = Command::new("ldd").arg(program).output().map_err(NodeError::at("starting", "ldd"))?;
    Ok(library_paths(&String::from_utf8_lossy(&output.stdout)))
}

/// Returns the paths in a list of shared libraries that `ldd` or a loader has printed.
pub fn library_paths(list: &str) -> Vec<PathBuf> {
    list.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect()
}

/// Creates an image with busybox, and a link for each of its programs.
pub(crate) fn busybox(reference: &str, command: &[&str]) -> Result<Image, NodeError> {
    let programs = succeed(Command::new("/bin/busybox").arg("--list"))?;
    let mut image = Image::new(reference, &[]).with_command(command);
    image.program("/bin/busybox".as_ref(), "/bin/busybox".as_ref())?;
    for name in programs.lines().filter(|name| *name != "busybox") {
        image.link(&Path::new("/bin").join(name), "busybox")?;
    }
    Ok(image)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    fn unpack(archive: impl Read) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for entry in tar::Archive::new(archive).entries().unwrap() {
            let (mut entry, mut contents) = (entry.unwrap(), Vec::new());
            entry.read_to_end(&mut contents).unwrap();
            files.insert(entry.path().unwrap().into_owned(), contents);
        }
        files
    }

    #[test]
    fn one_name_leads_to_the_files_of_each_architecture() {
        let architectures = ["amd64", "arm64"];
        let images = architectures.map(|architecture| {
            let mut image = Image::new("localhost/a:1", &["/bin/a"]).for_architecture(architecture);
            image.file("/bin/a".as_ref(), architecture.as_bytes()).unwrap();
            image
        });
        let archive = tempfile::NamedTempFile::new().unwrap();
        Image::write_all(images.into(), archive.path()).unwrap();

        let files = unpack(archive);
        let blob = |descriptor: &Value| {
            let name = descriptor["digest"].as_str().unwrap();
            let contents = &files[&Path::new("blobs").join(name.replace(':', "/"))];
            assert_eq!((&*digest(contents), &json!(contents.len())), (name, &descriptor["size"]));
            contents
        };
        let parse = |contents: &Vec<u8>| serde_json::from_slice::<Value>(contents).unwrap();
        let top = parse(&files[Path::new("index.json")]);
        let [entry] = &top["manifests"].as_array().unwrap()[..] else { panic!("{top}") };
        assert_eq!(entry["mediaType"], "application/vnd.oci.image.index.v1+json");
        assert_eq!(entry["annotations"]["io.containerd.image.name"], "localhost/a:1");
        let index = parse(blob(entry));
        assert_eq!(index["manifests"].as_array().unwrap().len(), architectures.len());
        for (descriptor, architecture) in index["manifests"].as_array().unwrap().iter().zip(architectures) {
            assert_eq!(descriptor["platform"], json!({"architecture": architecture, "os": "linux"}));
            let manifest = parse(blob(descriptor));
            assert_eq!(parse(blob(&manifest["config"]))["architecture"], architecture);
            let layer = unpack(GzDecoder::new(&blob(&manifest["layers"][0])[..]));
            assert_eq!(layer[Path::new("bin/a")], architecture.as_bytes());
        }
    }
}
