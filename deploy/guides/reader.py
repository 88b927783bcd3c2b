"""Types the shell blocks of the operations guides into a shell, as a reader would, but on one machine."""

import itertools
import os
import random
import re
import select
import shlex
import signal
import socket
import subprocess
import textwrap
from collections.abc import Sequence
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[1]
GUIDES = REPOSITORY / "docs/operate"
# Ends the `until` loops of a guide whose cluster never gets ready.
BLOCK_TIMEOUT_SECONDS = 240
# A test never has the addresses of the one before it, whose killed nodes may still hold their ports.
NETWORKS = itertools.cycle(random.sample(range(1, 255), k=254))
HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]+)$|^ *```(\w+)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def code_blocks(page: str, heading: str, kind: str = "sh") -> list[str]:
    """Return the blocks of one kind directly under the headings that start with this text."""
    blocks, current = [], ""
    for title, language, code in HEADING_OR_BLOCK.findall((GUIDES / f"{page}.md").read_text()):
        current = title or current
        if language == kind and current.startswith(heading):
            blocks.append(textwrap.dedent(code))
    assert blocks, f"{page}.md has no {kind} block under {heading!r}"
    return blocks


class Reader:
    """A workstation's shell. Folders stand for the other machines, the bucket and the safe."""

    def __init__(self, folder: Path, program: Path) -> None:
        self.folder = folder
        # Linux routes all of 127/8 to loopback, so each machine has an address and keeps the guide's ports.
        self.network = f"127.{next(NETWORKS)}."
        for name in ("bin", "home", "safe", "machines"):
            (folder / name).mkdir()
        (folder / "bin/pspd").symlink_to(program)
        environment = {
            "PATH": f"{folder / 'bin'}:{os.environ['PATH']}",
            "HOME": str(folder / "home"),
            "MACHINES": str(folder / "machines"),
            "BASH_ENV": str(HERE / "machines.bash"),
        }
        self.shell = subprocess.Popen(
            ["bash"],
            cwd=folder / "home",
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def close(self) -> None:
        """Kill the shell and the nodes that it started."""
        os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.communicate()

    def localize(self, text: str) -> str:
        """Replace the guides' addresses and paths with those of this test."""
        for example, local in {
            "10.0.": self.network,
            "/etc/pspd": "etc/pspd",
            "/etc/nginx": "etc/nginx",
            "/etc/systemd": "etc/systemd",
            "/usr/local": "usr/local",
            "/var/lib/pspd": "../../data",  # Relative to the configuration file.
            "/media/safe": str(self.folder / "safe"),
            "s3://my-bucket/psp": str(self.folder / "bucket"),
        }.items():
            text = text.replace(example, local)
        assert "s3://" not in text, f"this would use a real bucket:\n{text}"
        assert not re.search(r"\b(?!127\.)\d+(\.\d+){3}", text), f"this would leave the loopback network:\n{text}"
        assert not re.search(r"sudo .* /(etc|usr|opt)\b", text), f"this would change this machine:\n{text}"
        return text

    def provision(self, machines: Sequence[str]) -> None:
        """Create machines with the folders of the Debian package, and fail if their ports are taken."""
        for address in map(self.localize, machines):
            for port in (7300, 7400):
                socket.create_server((address, port)).close()
            for name in ("etc/pspd/identity", "data"):
                (self.folder / "machines" / address / name).mkdir(mode=0o700, parents=True)

    def destroy(self, machines: Sequence[str]) -> None:
        """Kill the nodes of these machines, and delete their disks."""
        for address in machines:
            self.run(f'ssh {address} systemctl kill --signal=KILL pspd; rm -r "$MACHINES/{address}"')

    def run(self, commands: str) -> str:
        """Run commands on the workstation, and return their output. Each must succeed."""
        script, output = self.folder / "block", self.folder / "output"
        script.write_text(self.localize(commands))
        assert self.shell.stdin and self.shell.stdout
        self.shell.stdin.write(f"source '{script}' </dev/null >'{output}' 2>&1; echo\n".encode())
        finished, _, _ = select.select([self.shell.stdout], [], [], BLOCK_TIMEOUT_SECONDS)
        printed = output.read_text()
        print(f"$ {commands}\n{printed}")
        assert finished, f"timed out (the nodes' logs are in {self.folder}):\n{commands}"
        assert self.shell.stdout.readline(), f"failed (the nodes' logs are in {self.folder}):\n{commands}\n{printed}"
        return printed

    def follow(self, page: str, *headings: str, on: Sequence[str] = (), changes: dict[str, str] | None = None) -> str:
        """Run the blocks under these headings, and return their output.

        A block that starts with `# On` runs on each machine in `on`. `changes` maps regular expressions to the values
        that the guide tells the reader to use instead.
        """
        printed = ""
        for block in (block for heading in headings for block in code_blocks(page, heading)):
            for pattern, value in (changes or {}).items():
                block = re.sub(pattern, value, block)
            if block.startswith("# On "):
                assert on, f"no machine was given for:\n{block}"
                block = "\n".join(f"ssh {address} {shlex.quote(block)}" for address in on)
            printed += self.run(block)
        return printed
