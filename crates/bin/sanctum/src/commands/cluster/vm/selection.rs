//! Commands that act on several VMs.

use api::machine::selected_tag;
use api::problem;
use clap::Args;

use crate::cli::Context;
use crate::failure::Failure;

/// One or more VMs.
#[derive(Args, Debug)]
pub(crate) struct Vms {
    /// VM names, or tag:NAME for all VMs with a tag
    #[arg(required = true)]
    vm: Vec<String>,
    /// Whether a tag also selects templates, which cannot run.
    #[arg(skip)]
    templates: bool,
}

impl Vms {
    /// The VMs in one argument, separated by commas.
    pub(super) fn of(word: &str) -> Self {
        Self {
            vm: vec![word.to_owned()],
            templates: false,
        }
    }

    pub(super) fn with_templates(&self) -> Self {
        Self {
            vm: self.vm.clone(),
            templates: true,
        }
    }

    /// Checks all names before the first action. A VM that fails does not stop the others.
    pub(super) async fn each(
        &self,
        context: &Context,
        action: impl AsyncFn(&str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.together(context, async |_| Ok(()), action).await
    }

    /// Sends all requests before it waits for the first result, so that the cluster can apply the start order.
    pub(super) async fn together(
        &self,
        context: &Context,
        request: impl AsyncFn(&str) -> Result<(), Failure>,
        wait: impl AsyncFn(&str) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let [vm] = &self.vm[..]
            && !vm.contains([',', ':'])
        {
            request(vm).await?;
            return Box::pin(wait(vm)).await;
        }
        let (names, mut requests, mut failures) =
            (self.names(context).await?, Vec::new(), Vec::new());
        for vm in &names {
            requests.push(request(vm).await);
        }
        for (vm, mut result) in names.iter().zip(requests) {
            if result.is_ok() {
                result = Box::pin(wait(vm)).await;
            }
            match result {
                Ok(()) => {}
                Err(failure) if failure.problem.code == api::Code::Cancelled => {
                    return Err(failure);
                }
                Err(Failure { problem, .. }) => {
                    let mut parts =
                        [vec![problem.what], problem.details, vec![problem.next_step]].concat();
                    parts.retain(|part| !part.is_empty());
                    failures.push(format!("{vm}: {}", parts.join("; ")));
                }
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        let problem = problem!(
            Refused,
            "the command failed for {} of {} VMs",
            failures.len(),
            names.len()
        );
        Err(Failure::failed(
            failures
                .into_iter()
                .fold(problem, api::Problem::detail)
                .next("fix the causes, and repeat it for those VMs"),
        ))
    }

    async fn names(&self, context: &Context) -> Result<Vec<String>, Failure> {
        let (all, mut names) = (context.client.machines().await?, Vec::new());
        for word in self
            .vm
            .iter()
            .flat_map(|word| word.split(','))
            .map(str::trim)
            .filter(|word| !word.is_empty())
        {
            let tag = selected_tag(word);
            let found = all.iter().filter(|vm| {
                tag.as_ref().map_or(vm.role == word, |tag| {
                    vm.labels.tags.contains(tag) && (self.templates || !vm.machine.template)
                })
            });
            let mut found = Vec::from_iter(found.map(|vm| vm.role.clone()));
            if found.is_empty() {
                return Err(
                    problem!(NotFound, "no VM matches {word}, so nothing was done")
                        .next("check `sanctum vm list`")
                        .into(),
                );
            }
            found.retain(|name| !names.contains(name));
            names.extend(found);
        }
        match names.is_empty() {
            true => Err(Failure::usage(
                "no VM is named",
                "give VM names, or tag:NAME",
            )),
            false => Ok(names),
        }
    }
}
