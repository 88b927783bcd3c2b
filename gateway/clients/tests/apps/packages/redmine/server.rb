# Fills an empty database, and serves Redmine at the address in its argument. It records each login and each note in the
# file EVENTS.

require_relative 'config/environment'
require 'rack/handler/webrick'

class Counts < Redmine::Hook::Listener
  def controller_account_success_authentication_after(_context)
    record 'login'
  end

  def controller_issues_edit_before_save(context)
    record "write #{context[:journal].notes} #{context[:issue].subject}"
  end

  private

  def record(event)
    File.write(ENV.fetch('EVENTS'), "#{event}\n", mode: 'a')
  end
end

Redmine::DefaultData::Loader.load('en')
Setting.login_required = ENV.fetch('SITE_IS_PUBLIC').empty? ? '1' : '0'
Setting.default_language = ENV.fetch('SITE_LANGUAGE')
Setting.force_default_language_for_anonymous = '1'
Setting.force_default_language_for_loggedin = '1'
Setting.notified_events = []

name, password = ENV.fetch('ACCOUNT').split(':')
user = User.find_by!(admin: true)
user.update!(login: name, password: password, must_change_passwd: false)
project = Project.create!(name: 'Shop', identifier: 'shop')
ENV.fetch('SUBJECTS').split.each do |subject|
  Issue.create!(project: project, tracker: project.trackers.first, author: user, subject: subject)
end

# SQLite refuses a transaction that begins to write while another one does.
app = Rack::Lock.new(Rails.application)
host, port = ARGV.first.split(':')
# WEBrick reports each connection that a browser resets as an error.
logger = WEBrick::Log.new($stderr, WEBrick::Log::FATAL)
trap('TERM') { exit! }
Rack::Handler::WEBrick.run(app, Host: host, Port: port, Logger: logger, AccessLog: [])
