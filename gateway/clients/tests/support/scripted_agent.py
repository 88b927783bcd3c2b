"""Stands in for the model of a browser-use agent: it only opens an address."""


async def visit(browser, url):
    if hasattr(browser, "navigate_to"):
        await browser.navigate_to(url)
        return

    # Since 1.0, only an agent can drive the browser.
    from browser_use import Agent
    from pydantic_ai.messages import ModelResponse, ToolCallPart
    from pydantic_ai.models.function import FunctionModel

    calls = [
        ToolCallPart("python", {"code": f"goto_url({url!r}); wait_for_load()"}),
        ToolCallPart("finish", {"result": "Opened", "success": True}),
    ]
    model = FunctionModel(lambda *_: ModelResponse(parts=[calls.pop(0)]))
    history = await Agent(task=f"Open {url}", llm=model, browser=browser, judge=False).run()
    assert history.final_result() == "Opened", history.errors()
