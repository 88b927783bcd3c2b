<?php
// A plugin that records each login and each new contact in the file EVENTS.

class counts extends rcube_plugin
{
    public function init()
    {
        $this->add_hook('login_after', fn () => $this->record('login'));
        $this->add_hook('contact_create', fn ($hook) => $this->record("write {$hook['record']['name']}"));
    }

    private function record($event)
    {
        file_put_contents(getenv('EVENTS'), "$event\n", FILE_APPEND);
    }
}
