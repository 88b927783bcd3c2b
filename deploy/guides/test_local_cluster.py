"""Follows the pages that use `pspd dev`, with its ports moved away from those of a developer's own cluster."""

import json
import re
import shutil

from reader import REPOSITORY, Reader, code_blocks
from test_guides import COOKIE, LOAD

PAGE = "../start/local-cluster"
# Above the ports of the Rust tests, and below those that Linux hands out.
PORT = 29300


def start(workstation: Reader, command: str, data: str) -> list[str]:
    """Run a cluster as if in another terminal, and return the regions of its nodes."""
    workstation.run(f"{command.strip()} &\nuntil [ -e {data}/dev.json ]; do kill -0 $!; sleep 1; done")
    return workstation.run(f"jq -r '.nodes[].region' {data}/dev.json").split()


def test_make_run(workstation: Reader) -> None:
    home = workstation.folder / "home"
    shutil.copytree(REPOSITORY / ".ci", home / ".ci")
    for file in ("Makefile", "Cargo.lock"):
        shutil.copy(REPOSITORY / file, home)
    # With PSPD in its environment, make compiles nothing.
    workstation.run(f"shopt -s expand_aliases; export PSPD=pspd WORKER=no PORT={PORT}")
    run, status = code_blocks(PAGE, "Start it")
    assert len(start(workstation, run, ".run/dev")) == 3
    assert "DEV NODE" in workstation.run(status)
    assert COOKIE in workstation.follow(PAGE, "Crash a node", "`dev.json`")
    workstation.run('curl -fsS -H "Authorization: Bearer $PSP_API_KEY" $PSP_ENDPOINT/api/v2/sessions/@shop')
    (shown,) = code_blocks(PAGE, "`dev.json`", "json")
    assert json.loads(shown).keys() <= json.loads((home / ".run/dev/dev.json").read_text()).keys()
    (small,) = code_blocks(PAGE, "Change ports")
    assert len(start(workstation, small.replace("9000", str(PORT + 10)), ".run/small")) == 1


def test_several_local_regions(workstation: Reader) -> None:
    run, cut = code_blocks(PAGE, "Several regions")
    assert start(workstation, run.replace("7600", str(PORT + 300)), ".run/far") == ["eu", "us", "ap"]
    assert re.search(r"2 +ap", workstation.run(cut))


def test_local_provider_adds_a_node(workstation: Reader) -> None:
    provider, run = code_blocks("scale", "Try it on one machine")
    (workstation.folder / "home/scale").write_text(provider)
    # A higher minimum stands for the load.
    start(workstation, f"chmod +x scale\n{run.strip()} --port {PORT + 20} --set scale.min_nodes=4", "dev")
    workstation.run("until pspd cluster scale | grep -E '^nodes +[45] '; do sleep 2; done")


def test_choose_a_conflict(workstation: Reader) -> None:
    port = PORT + 600
    start(workstation, code_blocks(PAGE, "Several regions")[0].replace("7600", str(port)), ".run/far")
    save_in_us = f"pspd session save shop - --url https://shop.example/ --endpoint http://127.0.0.1:{port + 1}"
    workstation.run(f"""
        export PSP_DATA=.run/far PSP_API_KEY=$(jq -r .keys.enterprise .run/far/dev.json)
        pspd tenant set enterprise --copies geo --failover manual
        echo sid=1 | {save_in_us}
        sleep 5 # For the asynchronous copy.
        for link in eu-us us-ap; do pspd dev link cut $link; done
        echo sid=isolated | {save_in_us}
        pspd region failover us --force
        # With discovery, the isolated region could serve this before the takeover.
        until {LOAD} --no-discovery --endpoint http://127.0.0.1:{port}; do sleep 1; done
        for link in eu-us us-ap; do pspd dev link heal $link; done
        until version=$(pspd session conflicts @shop -o json | jq -er '.conflicts[0].version'); do sleep 1; done
    """)
    assert COOKIE in workstation.run(LOAD)
    workstation.follow("regions", "Conflicts", changes={"ID": "@shop", "VERSION": "$version"})
    assert "sid=isolated" in workstation.run(LOAD)
