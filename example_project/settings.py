"""Settings of the example: a small service in which every customer is a tenant.

Everything comes from the environment, or stands here with a default that works on one's own machine.
"""

import django
import environ

env = environ.Env()

DEBUG = env.bool("DEBUG", default=True)
SECRET_KEY = env("SECRET_KEY", default="only for the example on your own machine")
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
ROOT_URLCONF = "example_project.urls"
STATIC_URL = "static/"
USE_TZ = True
TIME_ZONE = "UTC"

# manage.py sets DATABASE_URL when nobody else has.
DATABASES = {"default": env.db("DATABASE_URL", default="postgresql:///tenantfair_example")}
# Without this, Django closes a worker's connection after every task; opening one costs more than the task.
DATABASES["default"]["CONN_MAX_AGE"] = 60

INSTALLED_APPS = [
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django.contrib.sessions",
    "django.contrib.messages",
    "django.contrib.admin",
    "django.contrib.staticfiles",
    *(["django_tasks"] if django.VERSION < (6,) else []),
    "tenantfair",
    "example_project.statements",
    "example_project.demo",
]

MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "django.middleware.clickjacking.XFrameOptionsMiddleware",
    "example_project.middleware.content_security_policy",
]

TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "django.contrib.messages.context_processors.messages",
            ]
        },
    }
]

MAIL_BACKEND = env("MAIL_BACKEND", default="django.core.mail.backends.console.EmailBackend")
if django.VERSION >= (6, 1):
    MAILERS = {"default": {"BACKEND": MAIL_BACKEND}}
else:
    EMAIL_BACKEND = MAIL_BACKEND

# All that tenantfair needs is its backend. The rest is optional.
TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": ["default", "slow"]}}
TENANTFAIR = {
    # The demo varies these two.
    "DEFAULT_MAX_ACTIVE_RUNS": env.int("MAX_ACTIVE_RUNS", default=16),
    "SHARE": env("SHARE", default="slots"),
    # The admin shows each customer's name. The tenant id is its slug.
    "TENANT_MODEL": "statements.Customer.slug",
    "QUEUE_MAX_WAIT": {"default": "1m", "slow": "2h"},
    # What each customer may have of the slow queue.
    "QUEUE_CAPS": {"slow": 1},
    "QUEUE_RATES": {"slow": "30/m"},
    "PERIODIC": {
        "remind": {
            "task": "example_project.statements.reminders.remind",
            "cron": "0 6 * * *",
            "tenants": "example_project.statements.reminders.customers_to_remind",
        },
    },
}
