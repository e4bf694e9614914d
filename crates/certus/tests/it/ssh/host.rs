//! A host with a worker and an sshd of its own, and people who log in to it.

use std::fs;
use std::path::PathBuf;

use test_requirements::{has_linux_calls, has_program, is_root, port};

use crate::support::harness::{Daemon, Said, World, until};

pub(super) struct Host<'a> {
    pub(super) world: &'a World,
    pub(super) worker: Option<Daemon>,
    pub(super) sshd: Daemon,
    pub(super) port: u16,
    /// sshd runs no program below a directory that others can write to.
    programs: tempfile::TempDir,
}

/// Returns a world if this machine can run sshd.
pub(super) fn world() -> Option<World> {
    (is_root("sshd") && has_linux_calls("the guards of sessions") && has_program("sshd")).then(World::new)
}

impl<'a> Host<'a> {
    /// Starts the worker `db-1` with these `users`, and its sshd. The worker has the name `localhost`.
    pub(super) fn new(world: &'a World, users: &str) -> Host<'a> {
        let programs = tempfile::Builder::new().prefix("certus-test-").tempdir_in("/var/lib").unwrap();
        if fs::hard_link(env!("CARGO_BIN_EXE_certus"), programs.path().join("certus")).is_err() {
            world.copy_binary(&programs.path().join("certus"));
        }
        let (port, dir) = (port(), world.path("etc").display().to_string());
        world
            .shell("mkdir -p etc user /run/sshd; ssh-keygen -qN '' -t ed25519 -f etc/ssh_host_ed25519_key")
            .ok();
        // Newer versions refuse an address for a while after failed logins.
        let penalties = "sshd -Tf /dev/null -h etc/ssh_host_ed25519_key | grep -qi persourcepenalties";
        let penalties = if world.shell(penalties).code == 0 { "PerSourcePenalties no" } else { "" };
        world.write(
            "etc/sshd_config",
            &format!(
                "Include {dir}/sshd_config.d/*.conf\nListenAddress 127.0.0.1:{port}\nPidFile {dir}/sshd.pid\n\
                 HostKey {dir}/ssh_host_ed25519_key\nAuthorizedKeysFile {dir}/authorized_keys\nStrictModes no\n\
                 PasswordAuthentication no\nKbdInteractiveAuthentication no\nSubsystem sftp internal-sftp\n{penalties}\n"
            ),
        );
        let start = format!("exec \"$(command -v sshd)\" -Def {dir}/sshd_config");
        let sshd = world.daemon_with(world.command_of("sh".as_ref(), &["-c", &start]));
        until("sshd listens", || world.path("etc/sshd.pid").exists(), || sshd.log());
        world.token("db-1.token", &["--id", "db-1", "--san", "localhost", "--member-of", "db"]);
        let mut host = Host { world, worker: None, sshd, port, programs };
        host.configure(users);
        host.start_worker();
        host
    }

    /// The same, after `certus ssh setup`.
    pub(super) fn set_up(world: &'a World, users: &str) -> Host<'a> {
        let host = Host::new(world, users);
        host.setup("").ok();
        host
    }

    pub(super) fn configure(&self, users: &str) {
        let (manager, sshd_config) = (self.world.manager_address(), self.world.path("etc/sshd_config"));
        let ssh = format!("{{users: {users}, sshd_config: {}}}", sshd_config.display());
        self.world.write(
            "db-1.yaml",
            &format!("id: db-1\nmanager: {manager}\ntoken_file: db-1.token\nssh: {ssh}\n"),
        );
    }

    pub(super) fn start_worker(&mut self) {
        self.worker = Some(self.world.start("db-1", "worker start --config db-1.yaml"));
    }

    pub(super) fn worker(&self) -> &Daemon {
        self.worker.as_ref().unwrap()
    }

    pub(super) fn program(&self) -> PathBuf {
        self.programs.path().join("certus")
    }

    pub(super) fn setup(&self, options: &str) -> Said {
        self.world.shell(&format!(
            "{} ssh setup --config db-1.yaml --data-dir db-1 {options}",
            self.program().display()
        ))
    }

    /// Logs a person in with these options of a join token, and writes her `NAME.conf` for ssh.
    pub(super) fn person(&self, name: &str, options: &str) {
        let (world, manager) = (self.world, self.world.manager_address());
        world.write(
            "token",
            &world.line(&format!("token create --role client --id {name} {options}")).ok().stdout,
        );
        world
            .line(&format!("--home {name} login certus://{manager} --token-file token --id {name} --force"))
            .ok();
        let lines = world.line(&format!("--home {name} ssh config localhost,127.0.0.1")).ok().stdout;
        world.write(&format!("{name}.conf"), &(self.client_options() + &lines));
    }

    /// Returns the lines of a client that knows nothing of Certus. It never asks about a host.
    pub(super) fn client_options(&self) -> String {
        format!(
            "Port {}\nAddressFamily inet\nBatchMode yes\nStrictHostKeyChecking yes\nUserKnownHostsFile {}\nIdentityAgent none\n",
            self.port,
            self.world.path("known_hosts").display()
        )
    }

    pub(super) fn add_to_known_hosts(&self) {
        let key = fs::read_to_string(self.world.path("etc/ssh_host_ed25519_key.pub")).unwrap();
        self.world.write("known_hosts", &format!("[localhost]:{} {key}", self.port));
    }

    /// Logs in, and ends the connection at once. That needs no shell for the account.
    pub(super) fn ssh(&self, name: &str, account: &str) -> Said {
        self.world
            .shell(&format!("ssh -F {name}.conf -W 127.0.0.1:{} {account}@localhost </dev/null", self.port))
    }

    #[track_caller]
    pub(super) fn admits(&self, name: &str, account: &str) {
        let said = self.ssh(name, account);
        assert!(said.stdout.starts_with("SSH-2.0"), "{}\n{}", said.stderr, self.logs());
    }

    #[track_caller]
    pub(super) fn refuses(&self, name: &str, account: &str) {
        let said = self.ssh(name, account);
        assert!(
            said.code == 255 && said.stderr.contains("Permission denied"),
            "{}\n{}",
            said.stderr,
            self.logs()
        );
    }

    /// Opens a `ControlMaster` without a session.
    #[track_caller]
    pub(super) fn open(&self, name: &str, account: &str) -> Session<'a> {
        let socket = format!("master-{}", port());
        let ssh = format!("exec ssh -F {name}.conf -NMS {socket} {account}@localhost");
        let ssh = self.world.daemon_with(self.world.command_of("sh".as_ref(), &["-c", &ssh]));
        until("ssh has logged in", || self.world.path(&socket).exists(), || ssh.log() + &self.logs());
        Session { world: self.world, ssh, socket, port: self.port }
    }

    pub(super) fn logs(&self) -> String {
        self.sshd.log() + &self.worker.as_ref().map(Daemon::log).unwrap_or_default()
    }

    /// Waits until the delivered host certificate is no longer `former`, and sshd presents the new one.
    pub(super) fn wait_for_new_certificate(&self, former: &str) {
        let is_presented = || {
            let scanned =
                self.world.shell(&format!("ssh-keyscan -c -t ed25519 -p {} 127.0.0.1", self.port)).stdout;
            self.certificate() != former && scanned.contains(self.certificate().trim())
        };
        until("sshd presents a new certificate", is_presented, || self.logs());
    }

    pub(super) fn certificate(&self) -> String {
        fs::read_to_string(self.world.path("etc/certus/host-cert.pub")).unwrap()
    }

    /// Returns the number of guard processes of this host.
    pub(super) fn guards(&self) -> usize {
        self.world
            .shell(&format!("pgrep -f '^{} ssh guard'", self.program().display()))
            .stdout
            .lines()
            .count()
    }
}

pub(super) struct Session<'a> {
    world: &'a World,
    ssh: Daemon,
    socket: String,
    port: u16,
}

impl Session<'_> {
    /// Checks that sshd still opens a channel on this connection.
    #[track_caller]
    pub(super) fn is_open(&self) {
        let ssh = format!(
            "ssh -F none -o ProxyCommand=false -S {} -W 127.0.0.1:{} any </dev/null",
            self.socket, self.port
        );
        let said = self.world.shell(&ssh);
        assert!(said.stdout.starts_with("SSH-2.0"), "{}\n{}", said.stderr, self.ssh.log());
    }

    #[track_caller]
    pub(super) fn ends(self) {
        assert_eq!(self.ssh.ended(), 255);
    }
}
