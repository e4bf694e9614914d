//! `certus agent start`: runs a node without a cluster, known by its key. Flags come before the file.

use std::path::PathBuf;

use certus_cli::args::StartAgent;
use certus_cli::context::Context;
use certus_cli::output::terminal::Exit;
use certus_config::NodeKind;
use certus_node::NodeBuilder;
use certus_pki::Diagnostic;

pub(crate) async fn run(context: &Context, start: &StartAgent) -> Result<Exit, Diagnostic> {
    let source = super::source(&start.proxy, NodeKind::Agent);
    let config = source.read().inspect(super::warn)?;
    // An agent with its own certificate needs no directory. The node reports why it has none.
    let needs_dir = config.tls.material.cert.is_none();
    let data_dir = match context.data_dir(start.daemon.data_dir.clone().or(config.data_dir.clone()), "agent")
    {
        Err(_) if !needs_dir => PathBuf::new(),
        found => found?,
    };
    let (succession, store) = if data_dir.as_os_str().is_empty() {
        (None, None)
    } else {
        super::refuse_managers(&data_dir)?;
        match super::succession(&data_dir, &start.proxy).await {
            Err(why) if needs_dir => return Err(why),
            locked => locked.ok().unzip(),
        }
    };
    let mut agent = NodeBuilder::agent(data_dir).succession(succession);
    if let Some(name) = start.id.as_ref().or(config.agent_name.as_ref()) {
        agent = agent.name(name.to_string());
    }
    let agent = super::configure(agent, &start.daemon, &source, &config)?;
    let starting = async |requests| {
        let node = agent.reloads(requests).start().await?;
        // Only the id goes to standard output: others need it as the `id` of their peers.
        let id = node.agent_id().to_string();
        context.terminal.announce(&serde_json::json!({ "id": id }), &id);
        Ok(node)
    };
    super::run(starting, store.unwrap_or_default(), &source, config).await
}
