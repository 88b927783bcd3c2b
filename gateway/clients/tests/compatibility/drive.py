"""As drive.mjs, for Playwright and Selenium in Python."""

import os
import sys

from psp_edge import PSP

tool, action, url, *names = sys.argv[1:]
psp = PSP(on_warning=lambda warning: print(f"warning: {warning}"))

if tool == "playwright":
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=os.environ["CHROMIUM"])
        for name in names:
            page = browser.new_page(storage_state=psp.load(name) if action == "load" else None)
            page.goto(url)
            if action == "save":
                psp.save(name, page.context)
            page.close()
else:
    from selenium import webdriver

    for name in names:
        with webdriver.Chrome() as driver:
            if action == "load":
                psp.restore(name, driver)
            driver.get(url)
            if action == "save":
                psp.save(name, driver)
