<?php
// A wiki, whose data is in the folder WIKI. It records each login and each edit in the file EVENTS.

$wgSitename = 'Shop';
$wgLanguageCode = getenv('SITE_LANGUAGE') ?: 'en';
$wgServer = WebRequest::detectServer();
$wgScriptPath = '';
$wgSecretKey = getenv('SECRET_KEY');
$wgDBtype = 'sqlite';
$wgDBname = 'wiki';
$wgSQLiteDataDir = getenv('WIKI');
$wgCacheDirectory = getenv('WIKI');
$wgEnableEmail = false;
$wgJobRunRate = 0;
$wgGroupPermissions['*']['read'] = (bool) getenv('SITE_IS_PUBLIC');
$wgGroupPermissions['*']['edit'] = false;
wfLoadSkin('Vector');

$record = function ($event) {
    file_put_contents(getenv('EVENTS'), "$event\n", FILE_APPEND);
};
$wgHooks['UserLoginComplete'][] = fn () => $record('login');
// The hook after a save would hide a second request, which changes nothing.
$wgHooks['EditPage::attemptSave'][] = fn ($edit) => $record("write $edit->textbox1 {$edit->getTitle()->getDBkey()}");
