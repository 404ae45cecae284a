//! Translates a service's `build` section into the arguments of `docker build`.

use std::path::PathBuf;

use super::item::{Item, Result};
use super::merge::is_url;
use super::{Reader, repository_part};

/// An image that the local engine builds.
#[derive(Clone, Default, PartialEq)]
pub struct Build {
    /// The repository in the cluster's registry to which the image is pushed.
    pub repository: String,
    /// The build context: a directory or a URL.
    pub context: PathBuf,
    /// The Dockerfile's path, relative to the context.
    pub dockerfile: PathBuf,
    pub inline_dockerfile: Option<String>,
    /// Flags of `docker build`, each with its value.
    pub flags: Vec<String>,
    /// Directories of `additional_contexts`.
    pub other_contexts: Vec<PathBuf>,
    /// Whether to build even if the sources are unchanged.
    pub is_forced: bool,
    /// Environment variables for `docker build`, which hold the values of build secrets.
    pub variables: Vec<(String, String)>,
}

impl Reader {
    /// Returns the image name for the task definition, and records the service's build, if it has one.
    pub(super) fn image(&mut self, name: &str, service: &mut Item) -> Result<String> {
        let image = service.take("image").text()?.filter(|it| !it.is_empty());
        let mut item = service.take("build");
        if item.value.is_null() {
            let image = image.ok_or_else(|| service.error("an image or a build is required"))?;
            self.pull_policy(&image, service);
            return Ok(image);
        }
        let context = item
            .take("context")
            .text()?
            .or(item.take("x-default-context").text()?)
            .unwrap_or_default();
        let mut build = Build {
            repository: format!(
                "compose/{}/{}",
                repository_part(&self.project.name),
                repository_part(name)
            ),
            context: if is_url(&context) {
                PathBuf::from(&context)
            } else {
                self.local_path(&context)
            },
            dockerfile: item
                .take("dockerfile")
                .text()?
                .as_deref()
                .unwrap_or("Dockerfile")
                .into(),
            inline_dockerfile: item.take("dockerfile_inline").text()?,
            ..Build::default()
        };
        let dockerfile = build.context.join(&build.dockerfile);
        let required_path = if build.inline_dockerfile.is_some() {
            &build.context
        } else {
            &dockerfile
        };
        if !is_url(&context) && !required_path.exists() {
            self.project.notes.differs(
                &item,
                "the Dockerfile does not exist, so the image is pulled",
            );
            return image
                .ok_or_else(|| item.error(format!("{} does not exist", required_path.display())));
        }
        build.flags.extend(
            service
                .take("platform")
                .text()?
                .map(|it| format!("--platform={it}")),
        );
        self.add_flags(item, &mut build)?;
        let policy_forces_build = service.value["pull_policy"] == "build";
        if policy_forces_build {
            // Any other policy stays in `service`, so that it is reported as not applied.
            service.take("pull_policy");
        }
        let bypasses_cache = build
            .flags
            .iter()
            .any(|flag| flag == "--no-cache=true" || flag == "--pull=true");
        build.is_forced = policy_forces_build || bypasses_cache;
        let image = image.unwrap_or_else(|| format!("{}-{name}", self.project.written_name));
        self.add_build(&image, build);
        Ok(image)
    }

    /// Reads the policies that apply to an image that is not built.
    fn pull_policy(&mut self, image: &str, service: &mut Item) {
        match service.value["pull_policy"].as_str() {
            Some("always") => _ = self.project.always_pulled.insert(image.to_owned()),
            Some("missing" | "if_not_present") => {}
            _ => return,
        }
        service.take("pull_policy");
    }

    /// Services with the same sources share the first service's repository, so that they run one image.
    fn add_build(&mut self, image: &str, mut build: Build) {
        let same = self.project.builds.values().find(|it| {
            **it == Build {
                repository: it.repository.clone(),
                ..build.clone()
            }
        });
        if let Some(same) = same {
            build.repository.clone_from(&same.repository);
        }
        self.project.builds.entry(image.to_owned()).or_insert(build);
    }

    fn add_flags(&mut self, mut item: Item, build: &mut Build) -> Result<()> {
        if item.value["extra_hosts"].is_object() {
            for (name, address) in item.take("extra_hosts").entries()? {
                build
                    .flags
                    .push(format!("--add-host={name}:{}", address.required()?));
            }
        }
        for (key, flag) in [("args", "build-arg"), ("labels", "label")] {
            for (name, value) in item.take(key).entries()? {
                build.flags.extend(
                    value
                        .text()?
                        .map(|value| format!("--{flag}={name}={value}")),
                );
            }
        }
        for (key, flag) in [
            ("target", "target"),
            ("network", "network"),
            ("ssh", "ssh"),
            ("extra_hosts", "add-host"),
            ("no_cache", "no-cache"),
            ("pull", "pull"),
        ] {
            for value in item.take(key).items() {
                build.flags.extend(
                    value
                        .text()?
                        .filter(|it| !it.is_empty())
                        .map(|value| format!("--{flag}={value}")),
                );
            }
        }
        for (name, value) in item.take("additional_contexts").entries()? {
            let mut source = value.required()?;
            if source.starts_with("service:") {
                return Err(value
                    .error("another service cannot be a context; use a stage of one Dockerfile"));
            }
            if !is_url(&source) {
                build.other_contexts.push(self.local_path(&source));
                source = self.local_path(&source).display().to_string();
            }
            build.flags.push(format!("--build-context={name}={source}"));
        }
        for used in item.take("secrets").items() {
            self.add_secret_flag(used, build)?;
        }
        self.project.notes.rest(item);
        Ok(())
    }

    fn add_secret_flag(&self, mut used: Item, build: &mut Build) -> Result<()> {
        let key = if used.value.is_object() {
            used.take("source")
        } else {
            used.clone()
        }
        .required()?;
        let mut secret = self.declared("secrets", &key, &used)?;
        let source = match secret.take("environment").text()? {
            Some(name) => {
                build.variables.extend(
                    self.variables
                        .values
                        .get(&name)
                        .map(|value| (name.clone(), value.clone())),
                );
                format!("env={name}")
            }
            None => format!(
                "src={}",
                self.local_path(&secret.take("file").required()?).display()
            ),
        };
        build.flags.push(format!(
            "--secret=id={},{source}",
            used.take("target").text()?.unwrap_or(key)
        ));
        Ok(())
    }
}
