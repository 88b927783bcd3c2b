// Unchanged tools that upload invoice.bin from their folder, and download the site's report into `saved`.
// Each takes the site's URL as its argument, and the browser's address from PSP_CDP_URL.

const node = (code) => ['node', '--input-type=module', '-e', code];
const resolved = (name) => JSON.stringify(import.meta.resolve(name));

const playwright = (options) => `
import { chromium } from ${resolved('playwright')};
const browser = await chromium.connectOverCDP(process.env.PSP_CDP_URL, ${options});
const [page] = browser.contexts()[0].pages();
await page.goto(process.argv[1]);
// Without isLocal, the page decodes the file byte by byte, as slowly as in a local browser. The test has a limit.
await page.setInputFiles('input', 'invoice.bin', { timeout: 0 });
await page.getByText('Received').waitFor();
const [download] = await Promise.all([page.waitForEvent('download'), page.click('a')]);
await download.saveAs('saved/report.bin');
await browser.close();`;

const PUPPETEER = `
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import puppeteer from ${resolved('puppeteer-core')};
const downloadBehavior = { policy: 'allow', downloadPath: resolve('saved') };
const browser = await puppeteer.connect({ browserURL: process.env.PSP_CDP_URL, downloadBehavior });
const page = await browser.newPage();
await page.goto(process.argv[1]);
await (await page.$('input')).uploadFile('invoice.bin');
await page.waitForSelector('::-p-text(Received)');
await page.click('a');
while (!existsSync('saved/report.bin')) await sleep(20);
await browser.close();`;

const browserUse = (isLocal) => `
import asyncio, os, sys
from browser_use import Browser
from browser_use.browser.events import ClickElementEvent, UploadFileEvent
async def main():
    browser = Browser(cdp_url=os.environ["PSP_CDP_URL"], downloads_path="saved", is_local=${isLocal})
    await browser.start()
    await browser.navigate_to(sys.argv[1])
    state = await browser.get_browser_state_summary(include_screenshot=False)
    nodes = {node.tag_name: node for node in state.dom_state.selector_map.values()}
    upload = UploadFileEvent(node=nodes["input"], file_path=os.path.abspath("invoice.bin"))
    await browser.event_bus.dispatch(upload).event_result(raise_if_any=True, raise_if_none=False)
    page = await browser.get_current_page()
    while "Received" not in await page.evaluate("() => document.body.innerText"):
        await asyncio.sleep(0.1)
    await browser.event_bus.dispatch(ClickElementEvent(node=nodes["a"]))
    while not browser.downloaded_files:
        await asyncio.sleep(0.1)
    assert browser.downloaded_files == [os.path.abspath("saved/report.bin")], browser.downloaded_files
    await browser.kill()
asyncio.run(asyncio.wait_for(main(), 120))`;

const SELENIUM = `
import os, sys
from selenium import webdriver
from selenium.webdriver.support.wait import WebDriverWait
options = webdriver.ChromeOptions()
options.debugger_address = os.environ["PSP_CDP_URL"].removeprefix("http://")
with webdriver.Chrome(options=options) as driver:
    driver.execute_cdp_cmd("Page.setDownloadBehavior", {"behavior": "allow", "downloadPath": os.path.abspath("saved")})
    driver.get(sys.argv[1])
    driver.find_element("tag name", "input").send_keys(os.path.abspath("invoice.bin"))
    wait = WebDriverWait(driver, 60)
    wait.until(lambda _: driver.find_element("tag name", "output").text)
    driver.find_element("tag name", "a").click()
    wait.until(lambda _: os.path.exists("saved/report.bin"))`;

export const TOOLS = {
  Playwright: node(playwright('{}')),
  'Playwright with isLocal': node(playwright('{ isLocal: true }')),
  Puppeteer: node(PUPPETEER),
  'browser-use': ['python', '-c', browserUse('False')],
  'browser-use with is_local': ['python', '-c', browserUse('True')],
  Selenium: ['python', '-c', SELENIUM],
};

/** The same with the Python package and no local address, once with each API. It takes a login's name, too. */
export const PYTHON_PACKAGE = `
import asyncio, sys
from playwright.async_api import async_playwright
from playwright.sync_api import sync_playwright
from psp_edge import PSP, AsyncPSP
url, name = sys.argv[1:]

with sync_playwright() as playwright, PSP().connect(name, url=url) as hosted:
    context = hosted.attach(playwright.chromium)
    page = context.pages[0]
    cdp = context.new_cdp_session(page)
    field = cdp.send("Runtime.evaluate", {"expression": "document.querySelector('input')"})["result"]["objectId"]
    with page.expect_response("**/invoice.bin"):
        cdp.send("DOM.setFileInputFiles", {"objectId": field, "files": [hosted.upload("invoice.bin")]})
    with page.expect_download() as started:
        page.click("a")
    started.value.save_as("saved/sync-playwright")
    hosted.download(hosted.downloads()[0].id, "saved/sync-method")

async def main():
    async with async_playwright() as playwright, AsyncPSP().connect(name) as hosted:
        page = await (await hosted.attach(playwright.chromium)).new_page()
        await page.goto(url)
        assert (await hosted.upload("invoice.bin")).endswith("/invoice.bin")
        async with page.expect_download() as started:
            await page.click("a")
        with open("saved/async-playwright", "wb") as copy:
            copy.write((await (await started.value).path()).read_bytes())
        await hosted.download((await hosted.downloads())[0].id, "saved/async-method")
asyncio.run(main())`;
