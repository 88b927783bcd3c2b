"""An agent with the Python package's synchronous API. It mirrors `agent.mjs`."""

import json
import os
import re
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path

from playwright.sync_api import sync_playwright

from psp_edge import PSP


def empty_result():
    return {"visits": 0, "writes": [], "seen": [], "faults": [], "warnings": []}


def steps_of(job, action, id):
    values = {"ID": id, "CHOICE": job.get("choice", ""), "TEAM": str(job.get("team", 1))}
    steps = json.dumps(job["steps"].get(action, []))
    return json.loads(re.sub(r"\$(ID|CHOICE|TEAM)", lambda match: values[match[1]], steps))


def take(page, job, action, result, id=""):
    for step in steps_of(job, action, id):
        if "goto" in step:
            page.goto(job["url"] + step["goto"])
        elif "fill" in step:
            page.fill(step["fill"], step["value"])
        elif "click" in step:
            page.click(step["click"])
        elif "wait" in step:
            page.wait_for_selector(step["wait"], state="attached")
        elif "see" in step:
            text = page.evaluate(step["see"])
            result["seen"].append(text.replace(id, "$ID") if id else text)
        elif "check" in step:
            if (value := page.evaluate(step["check"])) is not True:
                result["faults"].append(value)
        elif (value := page.evaluate(step["expect"])) is not True:
            raise RuntimeError(f"{action} failed: {value}")


def log_in(page, job):
    result = empty_result()
    take(page, job, "login", result)
    take(page, job, "leave", result)


def choose(page, job, result):
    take(page, job, "choose", result)
    if "secondTab" in job["steps"]:
        with closing(page.context.new_page()) as tab:
            take(tab, job, "secondTab", result)


def work(context, job, result):
    page = context.new_page()
    if "choice" in job:
        choose(page, job, result)
    end = time.monotonic() + job["seconds"]
    while result["visits"] < job["visits"] or time.monotonic() < end:
        take(page, job, "visit", result)
        result["visits"] += 1
        if "writer" in job:
            id = f"{job['writer']}-{result['visits']}"
            take(page, job, "write", result, id)
            result["writes"].append(id)
        if "choice" in job:
            take(page, job, "look", result)
        # During `time.sleep`, Playwright's synchronous API would run no route handler.
        page.wait_for_timeout(job["pause"] * 1000)
        take(page, job, "leave", result)


@contextmanager
def with_file(browser, job):
    file = job["file"]
    saved = {"state": None, "tab": "{}"} if job["task"] == "login" else json.loads(Path(file).read_text())
    with closing(browser.new_context(storage_state=saved["state"])) as context:
        if job["restoresTab"]:
            context.add_init_script(f"if (!sessionStorage.length) Object.assign(sessionStorage, {saved['tab']})")
        yield context
        tab = context.pages[0].evaluate("JSON.stringify(sessionStorage)")
        draft = Path(f"{file}.{os.getpid()}")
        draft.write_text(json.dumps({"state": context.storage_state(), "tab": tab}))
        draft.replace(file)


@contextmanager
def saving(psp, browser, name):
    with closing(browser.new_context()) as context:
        yield context
        psp.save(name, context)


def context_for(psp, browser, job):
    if "file" in job:
        return with_file(browser, job)
    if job["task"] == "work":
        options = {"context": {"extra_http_headers": job["headers"]}} if "headers" in job else {}
        return psp.use(job["name"], browser, **options)
    if job["task"] == "login-and-work":
        return psp.use(job["name"], browser, url=job["url"], login=lambda page: log_in(page, job))
    return saving(psp, browser, job["name"])


def run(browser, job):
    result = empty_result()
    psp = PSP(endpoint=job["endpoint"], on_warning=result["warnings"].append)
    start = time.monotonic()
    try:
        with context_for(psp, browser, job) as context:
            if job["task"] == "login":
                log_in(context.new_page(), job)
            else:
                work(context, job, result)
    except Exception as error:
        result.update(error=f"{type(error).__name__}: {error}", code=getattr(error, "code", None))
    return {**result, "seconds": time.monotonic() - start}


with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=os.environ["CHROMIUM"])
    print("{}", flush=True)
    for line in sys.stdin:
        print(json.dumps(run(browser, json.loads(line))), flush=True)
    browser.close()
